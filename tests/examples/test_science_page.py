"""The scripts on the page about scientific Python run on miners and print their native results."""

import re
import runpy
from pathlib import Path

import pytest

from noria.work.runtimes import NAMES, Runtime, pinned
from noria.work.workers import ProgramSource
from tests.client.network_world import WorldAccess, world

PAGE = Path(__file__).resolve().parents[2] / "docs" / "guide/science.md"
SCRIPTS = re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)


def native(script: str) -> str:
    script = script.replace("noria import Executor", "concurrent.futures import ThreadPoolExecutor")
    return re.sub(r"\bExecutor\(.*\) as", "ThreadPoolExecutor(1) as", script)


@pytest.mark.soak
@pytest.mark.filterwarnings("ignore::noria.CallRetried")
@pytest.mark.parametrize("script", SCRIPTS, ids=["SciPy", "Dask"])
def test_a_script_prints_its_native_result(
    script: str,
    science: Runtime,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    def output(name: str, source: str) -> str:
        (tmp_path / name).write_text(source)
        runpy.run_path(str(tmp_path / name), run_name="__main__")
        return capsys.readouterr().out

    with world(monkeypatch, tmp_path, program=ProgramSource(science.program_id, science.path)) as miners:
        miners.access = WorldAccess({name: pinned(name).program_id for name in NAMES})
        assert output("remote.py", script) == output("native.py", native(script)) != ""
    assert miners.chain.calls.count("open") == 1
