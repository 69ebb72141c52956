"""Owners find and fetch further Pythons. Scripts stand in for the tools and for the other versions."""

import resource
import shutil
import threading
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria._core import MachineFailure
from noria.cli.mining.agent import AgentNativeOptions
from noria.cli.mining.native import NativeOptions
from noria.jail.mounts.view import Python
from noria.jail.packages import Packages
from noria.jail.python_versions import OWN_VERSION, SUPPORTED, how_to_add
from noria.jail.trial import trial_call
from noria.native.matchmaking.search import NOT_NATIVE, NoNativeOffer
from noria.operate.miner import pythons
from noria.operate.miner.pythons import PythonFetcher, PythonNotFetched, links_folder
from noria.operate.network.group.using import PythonFit, count_fitting
from noria.primitives.errors import BadArgument
from tests.native.jails import Bench, require_jail
from tests.native.package_index import publish as publish

pytestmark = pytest.mark.slow

INTERPRETER = f"""
[ "$1" = -I ] || exec {Python.find(None).program} "$@"
own=$(/bin/readlink -f "$0")
printf '[3, %s, "", "%s", "%s"]' "${{own##*.}}" "$own" "${{own%/bin/*}}"
"""
"""It claims the version in its name."""
CONDA = """
[ "$5 $6 $7" = "--override-channels --channel conda-forge" ] || exit 1
/usr/bin/install -D "${0%/*}/template" "$4/bin/python${8#python=}"
"""


def script(path: Path, text: str = INTERPRETER) -> str:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}")
    path.chmod(0o755)
    return str(path)


@pytest.fixture
def tools(tmp_path, monkeypatch) -> Path:
    """The only folder on PATH."""
    require_jail()
    folder = tmp_path / "tools" / "bin"
    script(folder / "template")
    for program in filter(None, map(shutil.which, ("bwrap", "systemd-run"))):
        (folder / Path(program).name).symlink_to(program)
    monkeypatch.setenv("PATH", str(folder))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "local" / "share"))
    for name in (*pythons.TOOLS.values(), "UV_PYTHON_INSTALL_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(pythons, "NEEDED_BYTES", 0)
    return folder


def offered(*words: str, saved: list[str] | None = None) -> list[str]:
    before = {} if saved is None else {"native": True, "native_pythons": saved}
    options = NativeOptions(native=True, native_pythons=list(words))
    return options.settings(Path("/keys"), before, is_saved=True).get("native_pythons", [])


def test_a_first_consent_lists_the_pythons_that_work_and_hold_no_secret(tools, tmp_path, capsys):
    on_path = script(tools / "python3.30")
    of_uv = script(tmp_path / "local/share/uv/python/cpython-3.31/bin/python3.31")
    script(tools / "python3.32", "exit 127")
    script(tools / "python3.33", f"[ $1 = -I ] || exit 1{INTERPRETER}")
    (tools / "python3.34").symlink_to(script(tmp_path / "local/bin/python3.34"))
    assert set(offered()) == {on_path, of_uv}
    said = capsys.readouterr().err
    assert f"3.30 in {tools.parent}" in said
    assert "3.33 does not start in a jail" in said
    assert "python3.34 is left out: calls could read" in said


def test_an_earlier_consent_grows_only_by_what_is_asked(tools, tmp_path):
    first, second = script(tools / "python3.30"), script(tools / "python3.31")
    assert offered(saved=[]) == []
    assert "native_pythons" not in NativeOptions(native=True).settings(tmp_path / "keys")
    assert AgentNativeOptions(native=True).loan(tmp_path / "ticket").pythons == ()
    assert offered("3.30", saved=[]) == offered(first, saved=[second]) == [first]
    assert set(offered("installed", saved=[])) == {first, second}


@pytest.mark.parametrize("part", [".condarc", "envs/study/conda-meta/history"])
def test_a_python_with_private_parts_is_lent_only_by_its_path(tools, part):
    program = script(tools / "python3.30")
    script(tools.parent / part)
    assert offered() == []
    assert offered(program) == [program]
    script(tools / "conda", CONDA)
    (fetched,) = offered("3.30", saved=[])
    assert Path(fetched).is_relative_to(links_folder().parent)


def test_the_advice_adds_a_version_with_the_first_tool_that_works(tools):
    kept = script(tools / "python3.30")
    script(tools / "uv", "exit 1")
    script(tools / "conda", CONDA)
    assert "`--native --native-python 3.31`" in how_to_add("3.31")
    paths = offered("3.31", saved=[kept])
    assert [Python.find(Path(path)).version for path in paths] == ["3.31", "3.30"]
    (tools / "conda").unlink()
    assert offered("3.31", saved=[kept]) == paths


def test_all_goes_on_without_a_version_but_a_named_one_is_needed(tools, capsys):
    with pytest.raises(PythonNotFetched, match="needs uv, micromamba or conda"):
        offered("3.30")
    missing, *others = (version for version in SUPPORTED if version != OWN_VERSION)
    script(tools / "micromamba", f"[ $8 = python={missing} ] && echo no such build && exit 1{CONDA}")
    assert sorted(Python.find(Path(path)).version for path in offered("all")) == others
    assert f"{missing} could not be fetched (micromamba: no such build)" in capsys.readouterr().err


@pytest.mark.parametrize("word", ["3.10", "3.13.1", "/bin/true", "/no/python"])
def test_a_mistake_is_not_saved(tools, word):
    with pytest.raises(BadArgument, match=r"3\.11"):
        offered(word)


@pytest.mark.parametrize(("seconds", "error"), [(0, PythonNotFetched), (600, KeyboardInterrupt)])
def test_a_tool_that_hangs_or_is_interrupted_leaves_nothing(tools, monkeypatch, seconds, error):
    def interrupt(kind, _):
        if kind == "waiting":
            raise KeyboardInterrupt

    script(tools / "conda", f"{CONDA}exec /bin/sleep 600")
    with monkeypatch.context() as patch:
        patch.setattr(pythons, "PROGRESS_SECONDS", 0.1)
        patch.setattr(pythons, "SECONDS_MAX", seconds)
        with pytest.raises(error):
            PythonFetcher(interrupt).fetch("3.30")
    assert not links_folder().with_name("3.30").exists()
    # A killed command would leave this. A tool that still ran would hold the lock.
    leftover = script(links_folder().with_name("3.30") / "old/conda/bin/python3.30")
    script(tools / "conda", CONDA)
    assert PythonFetcher(print).fetch("3.30").version == "3.30"
    assert not Path(leftover).exists()


def test_a_full_disk_gets_no_python(tools, monkeypatch):
    script(tools / "conda", CONDA)
    monkeypatch.setattr(pythons, "NEEDED_BYTES", 1 << 62)
    with pytest.raises(PythonNotFetched, match="free the disk"):
        PythonFetcher(print).fetch("3.30")


def test_a_python_that_vanishes_leaves_the_others(tools, tmp_path):
    program = script(tmp_path / "other/bin/python3.30")
    bench = Bench(tmp_path / "machine", pythons=(Path(program), tmp_path / "gone"))
    with closing(bench.machine) as machine:
        assert machine.pythons == [OWN_VERSION, "3.30"]
        assert f"{tmp_path}/gone" in machine.view.python_problem()
        shutil.rmtree(tmp_path / "other")
        assert machine.pythons == [OWN_VERSION]
        assert bench.value("result = 7") == 7
        with pytest.raises(MachineFailure, match=r"--native-python 3\.30"):
            machine.start(0, trial_call("3.30"), memoryview(bytes(4)), None, bench.spool).result(150)
    assert offered(saved=[program]) == [program]
    assert offered("installed", saved=[program]) == []
    assert AgentNativeOptions(native=True, native_pythons=[program]).loan(tmp_path / "ticket")


@pytest.mark.long
def test_pip_installs_although_the_owner_requires_a_virtual_environment(tmp_path, publish, monkeypatch):
    publish("tiny_top", "1")
    monkeypatch.setenv("PIP_REQUIRE_VIRTUALENV", "1")
    # The interpreter then runs its own pip, like any further one.
    monkeypatch.setattr("noria.jail.interpreter.pip_command", lambda: None)
    packages = Packages(tmp_path / "packages", 1 << 30)
    with packages.use(Python.find(None).program, ["tiny-top==1"], threading.Event(), print) as folder:
        assert (folder / "tiny_top.py").exists()


def test_a_machine_raises_the_limit_of_open_files(tmp_path):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1000, hard))
    try:
        Bench(tmp_path).machine.close()
        assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] > 1000
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


async def test_silent_miners_count_as_unknown():
    async def offer_of(answer, _):
        if answer is None:
            raise TimeoutError
        return NoNativeOffer(answer) if isinstance(answer, str) else SimpleNamespace(pythons=answer)

    answers = [[OWN_VERSION], ["3.30"], NOT_NATIVE, "is unreachable", None]
    offers = [SimpleNamespace(quote=True, terms=SimpleNamespace(miner=answer)) for answer in answers]
    fit = await count_fitting(SimpleNamespace(offer_of=offer_of), [*offers, SimpleNamespace(quote=None)])
    assert fit == PythonFit(OWN_VERSION, fitting=1, lacking=1, not_native=1, unknown=3)
    assert "on 1 of 6 miners. The Pythons of 3 miners are unknown." in str(fit)
