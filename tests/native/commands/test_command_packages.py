"""Commands get the programs and modules of ``packages=``."""

import json
import math
import sys
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from noria import NativeExecutor, RunChanged
from noria.cluster.native.offers import need_of, place_of
from noria.jail.machine import MachineFailure
from noria.jail.packages import Packages
from noria.jail.protocol.calls import PACKAGES_VARIABLE, Call, CommandPackages, pack_header, split_input
from noria.jail.protocol.outputs import split_output
from noria.native.commands.packages import PackageOption, warn_of_missing_packages
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.reports import CallReport
from noria.primitives.voice import Once
from tests.cluster.native.world import an_agent
from tests.native.jails import Bench, require_jail
from tests.native.package_index import install, publish  # noqa: F401

PROGRAM = {
    "tiny.py": "def main(): print('the program')",
    "tiny-1.dist-info/entry_points.txt": "[console_scripts]\ntiny-tool = tiny:main\n",
}


def command(*words):
    return Call(1, 512 << 20, 60, b"", words)


def header(packages, *words):
    return PackageOption(ModuleTransferPolicy(packages), is_local=False).added_to(command(*words))


def test_packages_travel_in_a_variable(install):  # noqa: F811
    install("tiny", "1", files=dict(PROGRAM))
    call = header(["tiny"], "tiny-tool")
    packed = pack_header(call)
    assert msgspec.msgpack.decode(packed[4:]).keys() - Call.__struct_fields__[:5] == {"env"}
    assert split_input(packed)[0] == call
    assert call.packages == ("tiny==1",)
    assert header([], "tiny-tool") == command("tiny-tool")


def test_a_machine_needs_only_the_programs_that_the_packages_lack(install):  # noqa: F811
    install("tiny", "1", files=dict(PROGRAM))
    needed = [header(["tiny"], name).machine_program for name in ("tiny-tool", "python", "ffmpeg")]
    assert needed == ["", "", "ffmpeg"]
    assert header(["absent==1"], "anything").machine_program == ""


def test_a_local_command_names_the_versions_that_it_cannot_get(install):  # noqa: F811
    install("tiny", "1")
    install("tiny_other", "1")
    option = PackageOption(ModuleTransferPolicy(["tiny==2", "tiny-other==1.0", "absent==1"]), is_local=True)
    with pytest.warns(RuntimeWarning, match="lacks tiny==2, absent==1:"):
        option.added_to(command("true"))


def test_a_package_that_miners_cannot_install_is_named(tmp_path, monkeypatch):
    (tmp_path / "own_module.py").touch()
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.warns(RuntimeWarning, match="and so not own_module"):
        assert header(["own_module"], "true") == command("true")


@pytest.mark.parametrize(
    "text", ["mine", "[" * 9000, '["3.12", true, ["--index-url=x"]]', '["", true, ["a"]]']
)
def test_no_other_content_of_the_variable_reaches_pip(text):
    call = msgspec.structs.replace(command("true"), env=((PACKAGES_VARIABLE, text),))
    assert split_input(pack_header(call))[0].packages == ()


def test_a_machine_needs_a_command_unless_the_packages_bring_it():
    offer = an_agent().offer
    shell = command("sh").with_packages(CommandPackages("3.12", False, ("tiny==1",)))
    tool = command("tiny-tool").with_packages(CommandPackages("3.12", True, ("tiny==1",)))
    assert [need_of(call, [offer]).features for call in (shell, tool)] == [{"command:sh"}, set()]
    assert [place_of(offer, math.inf, 1).lacks(call) for call in (shell, tool)] == [[], []]


@pytest.mark.long
def test_a_miner_installs_them_and_keeps_the_packages_of_its_own_python(tmp_path, publish):  # noqa: F811
    publish("tiny", "1", files=dict(PROGRAM))
    lent = tmp_path / "lent"
    site = lent / f"lib/python3.{sys.version_info.minor}/site-packages"
    site.mkdir(parents=True)
    (site / "owners.py").touch()
    (site / "tiny.py").write_text("raise SystemExit('the owner has another version')")
    (lent / "bin").mkdir()
    (lent / "bin/python3").symlink_to(Path(sys.executable).resolve())
    (lent / "pyvenv.cfg").write_text(f"home = {Path(sys.executable).resolve().parent}\n")
    bench = Bench(tmp_path / "machine", installer=Packages(tmp_path / "wheels", 1 << 30), paths=(lent,))

    def run(*words, package="tiny==1"):
        call = command(*words).with_packages(CommandPackages("3.99", True, (package,)))
        ended = bench.machine.start(0, call, memoryview(b""), None, bench.spool).result(120)
        warn_of_missing_packages(words[0], CallReport.parse(ended.log), Once())
        return split_output(ended.output)[0] if ended.status == 0 else ended.log

    with closing(bench.machine):
        assert run("tiny-tool") == b"the program\n"
        assert run("python3", "-c", "import owners, tiny; tiny.main()") == b"the program\n"
        with pytest.raises(MachineFailure, match=r"no command 'absent'.* packages="):
            run("absent")
        # The second command has the same jail.
        for _ in range(2):
            with pytest.warns(RuntimeWarning, match="could not install them: pip cannot install tiny==2"):
                assert run("python3", "-c", "import owners; print(1)", package="tiny==2") == b"1\n"
        with pytest.raises(MachineFailure, match="pip cannot install tiny==2"):
            run("tiny-tool", package="tiny==2")


@pytest.mark.long
def test_a_python3_that_cannot_get_the_packages_stays_as_it_is(tmp_path, install):  # noqa: F811
    install("tiny", "1")
    (lent := tmp_path / "lent").mkdir()
    (lent / "python3").write_text("#!/bin/sh\necho another version")
    (lent / "python3").chmod(0o755)
    named = f"python3.{sys.version_info.minor}"
    script = f"python3; {named} -c 'import tiny; print(tiny.VERSION)'"
    call = command("sh", "-c", script).with_packages(CommandPackages("3.99", False, ("tiny==1",)))
    bench = Bench(tmp_path / "machine", paths=(lent,))
    with closing(bench.machine):
        ended = bench.machine.start(0, call, memoryview(b""), None, bench.spool).result(120)
    assert split_output(ended.output)[0] == b"another version\n1\n"
    with pytest.warns(RuntimeWarning, match=f"start it with `{named}"):
        warn_of_missing_packages("sh", CallReport.parse(ended.log), Once())


@pytest.mark.long
def test_a_resumed_command_notices_other_packages(tmp_path, monkeypatch, install):  # noqa: F811
    require_jail()
    script = "import json, os, tiny; print(json.dumps([tiny.VERSION, os.environ['MC_CORES']]))"
    python = f"python3.{sys.version_info.minor}"

    def run(packages):
        with NativeExecutor.local(packages=packages, resume=tmp_path / "run") as executor:
            return json.loads(executor.submit_command([python, "-c", script]).result())

    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    install("tiny", "1")
    assert run(["tiny"]) == ["1", "1"]
    with pytest.raises(RunChanged, match="the packages"):
        run(["tiny==2"])
