"""``hidden://`` lets chosen hidden files travel with their folders, and no others."""

from pathlib import Path

import pytest

from noria.client.files.executor_files import ExecutorFiles
from noria.functions.capture.origins import CannotTravel

ZARR = "hidden://.z[agm]*"
STORE = ["store/.zgroup", "store/a/.zarray", "store/a/0"]


@pytest.fixture(autouse=True)
def store(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in (*STORE, "store/.env", "store/.zsh_history", "store/.git/.zarray", "store/.zarchive/a"):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text("{}")
    Path("store/.zalias").symlink_to(".env")


def sent(files, *arguments):
    return [entry.path for entry in ExecutorFiles(files).call("f", arguments)[2].source.folder.entries]


def test_the_advice_sends_the_metadata_and_nothing_else(capsys):
    assert sent(["store"]) == ["store/a/0"]
    assert f'add "{ZARR}" to files=' in capsys.readouterr().err
    assert sent(["store", ZARR]) == sent([ZARR], Path("store")) == STORE
    assert ZARR not in capsys.readouterr().err


def test_a_listing_is_no_consent_and_keys_stay():
    with pytest.raises(CannotTravel, match="hidden"):
        sent([ZARR, *Path("store").iterdir()])
    Path("store/.zaccess").write_text(f"-----BEGIN PRIVATE KEY-----\n{'A' * 64}\n-----END PRIVATE KEY-----\n")
    with pytest.raises(CannotTravel, match="private key"):
        sent(["store", ZARR])


@pytest.mark.parametrize("pattern", ["", "*", ".*", ".[a-z]*", ".?nv", "store/.zarray", ".git/*"])
def test_a_wide_pattern_is_refused(pattern):
    with pytest.raises(ValueError, match="write one such as"):
        ExecutorFiles([f"hidden://{pattern}"])
