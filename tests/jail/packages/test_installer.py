"""How a miner downloads and unpacks wheels."""

import os
import subprocess
import sys
import threading
from concurrent.futures import CancelledError, ThreadPoolExecutor
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria.jail.interpreter import describe
from noria.jail.packages import NoWheel, Packages, index
from noria.jail.packages.installer import UNPACKER
from noria.jail.packages.tools import WheelAbsent, run_tool
from noria.jail.packages.unpack import DEPTH_MAX, unpack
from noria.native.bootstrap.builds import build_of
from tests.native.package_index import publish as publish

PYTHON = Path(sys.executable)


@pytest.fixture
def modules(tmp_path):
    """Install requirements, and return the text of each module."""

    def modules(*lines):
        with packages.use(PYTHON, lines, threading.Event(), Mock()) as folder:
            return {file.stem: file.read_text() for file in folder.glob("*.py")}

    packages = Packages(tmp_path / "packages", 1 << 30)
    return modules


@pytest.mark.long
def test_calls_share_one_run_of_pip_whose_wheels_stay_apart(publish, modules, monkeypatch):
    publish("one", "1", ["two"], {"one.py": "own"})
    publish("two", "1", files={"one.py": "altered", "zipfile.py": "raise SystemExit(1)"})
    monkeypatch.setattr(index, "run_tool", pip := Mock(wraps=run_tool))
    with ThreadPoolExecutor(3) as threads:
        assert set(threads.map(lambda _: modules("one==1", "two==1")["one"], range(3))) == {"own"}
    assert modules("two==1")["one"] == "altered"
    assert pip.call_count == 1


@pytest.mark.long
def test_the_error_names_the_missing_wheel_among_several(publish, modules):
    publish("one", "1")
    with pytest.raises(NoWheel, match=r"cannot install two==1 as a wheel.*two@source"):
        modules("one==1", "two==1")


@pytest.mark.long
def test_a_new_index_counts_even_in_the_section_for_installing(publish, modules, tmp_path, monkeypatch):
    publish("one", "1")
    assert modules("one==1") == {"one": "VERSION = '1'"}
    publish("one", "1+cpu")
    other = (tmp_path / "index").rename(tmp_path / "other")
    (tmp_path / "pip.conf").write_text(f"[install]\nfind-links = {other}\n")
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    monkeypatch.delenv("PIP_FIND_LINKS")
    assert modules("one==1") == {"one": "VERSION = '1+cpu'"}


@pytest.mark.long
def test_the_settings_of_the_miners_environment_count_for_another_python(publish, tmp_path, monkeypatch):
    publish("one", "1")
    (tmp_path / "pip.conf").write_text(f"[global]\nfind-links = {os.environ['PIP_FIND_LINKS']}\n")
    other = describe(PYTHON)
    monkeypatch.delenv("PIP_FIND_LINKS")
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "empty.conf"))
    (tmp_path / "empty.conf").touch()
    with monkeypatch.context() as patch:
        patch.setattr(sys, "prefix", str(tmp_path))
        source = index.PackageIndex(other)
    assert [file.name for file in source.download(["one==1"], tmp_path, Mock())] == ["one-1-py3-none-any.whl"]


@pytest.mark.long
@pytest.mark.parametrize("status", [401, 404, 503])
def test_an_index_that_fails_is_not_taken_for_one_without_the_wheel(publish, tmp_path, monkeypatch, status):
    class Refusing(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_error(status)

    with HTTPServer(("127.0.0.1", 0), Refusing) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        monkeypatch.delenv("PIP_NO_INDEX")
        monkeypatch.setenv("PIP_INDEX_URL", f"http://127.0.0.1:{server.server_port}/secret")
        monkeypatch.setenv("PIP_RETRIES", "0")
        monkeypatch.setenv("no_proxy", "*")
        try:
            with pytest.raises(NoWheel) as raised:
                index.PackageIndex(describe(PYTHON)).download(["one==1"], tmp_path, Mock())
        finally:
            server.shutdown()
    assert isinstance(raised.value, WheelAbsent) == (status == 404)
    assert (f"answers with the status {status}: its owner" in str(raised.value)) == (status != 404)
    assert "secret" not in str(raised.value)


@pytest.mark.long
def test_a_busy_index_is_asked_again(publish, tmp_path, monkeypatch):
    class Busy(SimpleHTTPRequestHandler):
        def do_GET(self):
            if status := refusals.pop(self.path, None):
                self.send_error(status)
            else:
                super().do_GET()

    publish("one", "1")
    refusals = {"/": 429, "/one-1-py3-none-any.whl": 408}
    with HTTPServer(("127.0.0.1", 0), partial(Busy, directory=tmp_path / "index")) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        monkeypatch.setenv("PIP_FIND_LINKS", f"http://127.0.0.1:{server.server_port}/")
        monkeypatch.setenv("no_proxy", "*")
        monkeypatch.setattr(index, "PAUSES_SECONDS", (0, 0))
        try:
            [wheel] = index.PackageIndex(describe(PYTHON)).download(["one==1"], tmp_path, Mock())
        finally:
            server.shutdown()
    assert (wheel.name, refusals) == ("one-1-py3-none-any.whl", {})


def test_the_secrets_of_an_index_reach_neither_keys_nor_errors(tmp_path, monkeypatch):
    def identity(url):
        monkeypatch.setenv("PIP_INDEX_URL", url)
        return index.PackageIndex(describe(PYTHON)).identity

    assert identity("https://me:secret@a.invalid/?secret") == identity("https://a.invalid/")
    assert identity("https://a.invalid/") != identity("https://b.invalid/")
    command = ["sh", "-c", "echo 403 for https://a.invalid/secret with url: /secret; exit 1"]
    with pytest.raises(NoWheel, match=r"403 for the index with url: the index$"):
        run_tool(command, {}, "one==1", tmp_path, Mock())
    assert not list(tmp_path.iterdir())


@pytest.mark.long
def test_a_wheel_is_unpacked_as_pip_does_it(publish, tmp_path):
    def listed(root):
        return {path.relative_to(root) for path in root.rglob("*") if path.name != "REQUESTED"}

    files = {
        "one/__init__.py": "class Tool:\n    def main(): print(6)",
        "one/old.py": "print 6",
        "one-1.data/platlib/one/moved.py": "",
        "one-1.data/data/share/table": "",
        "one-1.data/scripts/plain": "#!python\nprint(6)",
        "one-1.dist-info/entry_points.txt": "[console_scripts]\nSix = one:Tool.main [extra]",
    }
    publish("one", "1", files=files)
    ours = tmp_path / "ours"
    pips = tmp_path / "pips"
    unpack(tmp_path / "index/one-1-py3-none-any.whl", ours)
    subprocess.run([*describe(PYTHON).pip(), "install", "--target", pips, "one"], check=True, timeout=120)
    assert listed(ours) == listed(pips)
    assert build_of(ours / "one-1.dist-info") == build_of(pips / "one-1.dist-info") is not None
    for program in ("plain", "Six"):
        variables = os.environ | {"PYTHONPATH": str(ours)}
        assert subprocess.check_output([ours / "bin" / program], env=variables, timeout=60) == b"6\n"


@pytest.mark.parametrize(
    "name",
    [
        "../out",
        "{}/out",
        "one-1.data/data/../out",
        "one-1.data/purelib/{}/out",
        "one-1.dist-info/entry_points.txt",
    ],
)
def test_a_wheel_cannot_write_outside_its_folder(publish, tmp_path, name):
    publish("one", "1", files={name.format(tmp_path): "[console_scripts]\n../../out = one:main"})
    with pytest.raises(ValueError, match="leaves its folder"):
        unpack(tmp_path / "index/one-1-py3-none-any.whl", tmp_path / "target")
    assert not (tmp_path / "out").exists()


def test_a_wheel_cannot_leave_folders_that_are_too_deep_to_remove(publish, tmp_path):
    publish("one", "1", files={"a/" * depth + "file": "" for depth in range(0, 1500, DEPTH_MAX)})
    with pytest.raises(ValueError, match="deep"):
        unpack(tmp_path / "index/one-1-py3-none-any.whl", tmp_path / "packages/new/target")
    Packages(tmp_path / "packages", 1 << 30)
    assert not list((tmp_path / "packages/new").iterdir())


def test_a_source_without_bytecode_does_not_fail_its_wheel(publish, tmp_path):
    files = {"a/__pycache__": "", "a/one.py": "", "nested.py": "-" * 100_000 + "1", "plain.py": ""}
    publish("one", "1", files=files)
    unpack(tmp_path / "index/one-1-py3-none-any.whl", tmp_path / "target")
    assert [file.name.partition(".")[0] for file in (tmp_path / "target").rglob("*.pyc")] == ["plain"]


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux installs the packages of calls")
def test_a_small_wheel_cannot_fill_the_memory(publish, tmp_path):
    # A lower limit keeps the test cheap.
    program = UNPACKER.read_text().replace("MEMORY_BYTES_MAX = 1 << 30", "MEMORY_BYTES_MAX = 64 << 20")
    publish("one", "1", files={"one-1.dist-info/entry_points.txt": "\n" * (10 << 20)})
    command = [sys.executable, "-ISc", program, "index/one-1-py3-none-any.whl", "target"]
    with pytest.raises(NoWheel, match="in 64 MiB of memory"):
        run_tool(command, {}, "one==1", tmp_path, Mock())


@pytest.mark.long
def test_calls_that_end_during_their_downloads_still_make_progress(publish, modules, monkeypatch):
    def end_at_second(command, *details):
        if "two==1" in command:
            raise CancelledError
        run_tool(command, *details)

    publish("one", "1")
    monkeypatch.setattr(index, "run_tool", pip := Mock(wraps=end_at_second))
    for _ in range(2):
        with pytest.raises(CancelledError):
            modules("one==1", "two==1")
    pip.reset_mock()
    assert list(modules("one==1")) == ["one"]
    pip.assert_not_called()


@pytest.mark.long
def test_snakemake_is_installed_without_its_requirement_that_has_no_wheel(publish, modules):
    publish("snakemake", "9", ["connection_pool>=0.0.3"])
    assert list(modules("connection-pool==0.0.3", "snakemake==9")) == ["snakemake"]
