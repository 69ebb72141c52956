"""``files=["torch://name"]`` gives native calls weights and code from PyTorch's hub cache."""

import os
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria import NativeExecutor
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.hub.advice import SHOWN_MAX, torch_advice
from noria.functions.capture.origins import CannotTravel
from tests.native.hub.hub_cache import empty_cache, write  # noqa: F401
from tests.native.jails import require_jail

SENT = ".noria/models/torch/hub/"
TINY = "torch://tiny-0a.pth"


@pytest.fixture
def hub(tmp_path, monkeypatch):
    monkeypatch.delenv("TORCH_HOME", raising=False)
    monkeypatch.delitem(sys.modules, "torch.hub", raising=False)
    hub = tmp_path / ".cache/torch/hub"
    for name in "tiny-0a.pth", "tiny-0a.pth.1f.partial", "large-0b.pth":
        write(hub / "checkpoints" / name, name)
    for name in "hubconf.py", ".env", "__pycache__/hubconf.pyc":
        write(hub / "lab_nets_main" / name, name)
    write(hub / "trusted_list", "lab_private")
    return hub


def models(*names):
    return ExecutorFiles(names, keeps_tmp=True).models()


def sizes(*names):
    return {entry.path.removeprefix(SENT): entry.size for entry in models(*names).source.folder.entries}


def test_only_the_named_downloads_are_sent(hub):
    assert sizes(TINY) == sizes("torch://tiny-*") == {"checkpoints/tiny-0a.pth": 11, "trusted_list": 0}
    assert sizes("torch://lab_nets_main") == {"lab_nets_main/hubconf.py": 10, "trusted_list": 0}
    assert len(sizes("torch://*")) == 4


def test_the_cache_is_where_pytorch_looks(hub, tmp_path, monkeypatch):
    digests = {models(TINY).digest}
    for name in "home", "chosen":
        write(tmp_path / name / "hub/checkpoints/tiny-0a.pth", name)
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "home"))
    digests.add(models(TINY).digest)
    monkeypatch.setitem(sys.modules, "torch.hub", SimpleNamespace(_hub_dir=str(tmp_path / "chosen/hub")))
    digests.add(models(TINY).digest)
    assert len(digests) == 3


def test_refusals_say_what_to_do(hub, tmp_path):
    with pytest.raises(CannotTravel, match=f'such as "{TINY}"'):
        models("torch://tiny")
    for name in "torch://", "torch://../token", "torch://checkpoints/tiny-0a.pth":
        with pytest.raises(ValueError, match="not a name in PyTorch's cache"):
            models(name)
    with pytest.raises(CannotTravel, match="torch://"):
        models(hub.parent)
    with pytest.raises(ValueError, match="use NativeExecutor"):
        ExecutorFiles([TINY])
    (hub / "checkpoints/token.pth").symlink_to(write(tmp_path / ".ssh/id", "secret"))
    with pytest.raises(CannotTravel, match="hidden"):
        models("torch://token.pth")


def test_advice_is_bounded_and_ignores_bookkeeping(hub):
    assert torch_advice([SENT + name for name in ("trusted_list", "checkpoints", "checkpoints/../x")]) == []
    assert "load it once" in torch_advice([f"{SENT}lab_other_v1"])[0]
    assert len(torch_advice([f"{SENT}checkpoints/{number}" for number in range(1000)])) == SHOWN_MAX


def load(name):
    """Look for weights as `torch.hub.load_state_dict_from_url` does."""
    folder = Path(os.environ.get("TORCH_HOME", "~/.cache/torch"), "hub/checkpoints").expanduser()
    folder.mkdir(parents=True, exist_ok=True)
    if not (folder / name).exists():
        raise OSError("Temporary failure in name resolution")
    return (folder / name).read_text(), "HF_HUB_CACHE" in os.environ


@pytest.mark.long
def test_the_advice_for_a_failed_download_works(hub):
    require_jail()
    with NativeExecutor.local(1) as executor:
        (note,) = executor.submit(load, "tiny-0a.pth").exception().__notes__
    assert f'send it with files=["{TINY}"], or load the model into a global' in note
    with NativeExecutor.local(1, files=[TINY]) as executor:
        assert executor.submit(load, "tiny-0a.pth").result() == ("tiny-0a.pth", False)
        assert "torch://large-0b.pth" in executor.submit(load, "large-0b.pth").exception().__notes__[0]
