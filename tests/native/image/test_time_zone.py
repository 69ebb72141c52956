"""A native call converts times as the script does."""

import shutil
import time
from pathlib import Path

import pytest

from noria import NativeExecutor, RunChanged
from noria.functions.preludes.call_setup import call_setup
from noria.jail.protocol.calls import Call
from noria.jail.protocol.hints import JailHints, hints_in
from noria.native.functions import NativeFunction
from noria.native.image.build import ImageBuilder
from noria.native.image.origins import ModuleTransferPolicy
from tests.cli.native.folders import opened
from tests.native.jails import require_jail
from tests.native.warm_jail import run, send  # noqa: F401

BERLIN = "/usr/share/zoneinfo/Europe/Berlin"


def hours():
    return [time.localtime(stamp).tm_hour for stamp in (1_700_003_000, 1_690_000_000)]


@pytest.mark.long
@pytest.mark.skipif(not Path(BERLIN).exists(), reason="the system has no time zones")
def test_a_warm_jail_follows_names_rules_and_files_that_it_lacks(run, move_to, tmp_path):  # noqa: F811
    private = shutil.copy(BERLIN, tmp_path)
    for zone, wanted in (
        ("Europe/Berlin", [0, 6]),
        ("XYZ-3", [2, 7]),
        (f":{private}", [0, 6]),
        ("UTC0", [23, 4]),
    ):
        move_to(zone)
        assert run(hours) == hours() == wanted


@pytest.mark.parametrize("env", [{}, {"TZ": "UTC0"}])
def test_the_option_env_has_the_last_word(move_to, env):
    move_to("XYZ-3")
    builder = ImageBuilder(ModuleTransferPolicy(()), call_setup(env, None, ()))
    payload = b"".join(NativeFunction(abs, builder).call([1]).pieces)
    assert (b"XYZ-3" in payload) == (not env)


@pytest.mark.long
@pytest.mark.parametrize("is_command", [False, True])
def test_results_from_another_zone_are_refused(move_to, tmp_path, is_command):
    def resumed(changed=None):
        with NativeExecutor.local(1, resume=tmp_path / "run", changed=changed) as executor:
            if is_command:
                commands = (["date", "-d", stamp, "+%H"] for stamp in ("@1700003000", "@1690000000"))
                return [int(executor.submit_command(command).result()) for command in commands]
            return next(executor.map(lambda _: hours(), [0]))

    move_to("UTC0")
    assert resumed() == resumed() == [23, 4]
    move_to("XYZ-3")
    with pytest.raises(RunChanged, match=r"time zone, from UTC to XYZ \(UTC\+3\)"):
        resumed()
    assert resumed("keep") == [23, 4]
    assert resumed("rerun") == resumed() == [2, 7]


@pytest.mark.long
@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.skipif(not Path(BERLIN).exists(), reason="the system has no time zones")
def test_a_command_gets_the_zone_or_a_warning(move_to, tmp_path, monkeypatch):
    require_jail()
    command = ["date", "-d", "@1690000000", "+%H"]
    with NativeExecutor.local(1) as made:
        for zone, hour in (("Europe/Berlin", 6), ("XYZ-3", 7), (shutil.copy(BERLIN, tmp_path), 6)):
            move_to(zone)
            future = made.submit_command(command)
            assert (int(future.result()), future.log) == (hour, "")
        monkeypatch.setattr("noria.jail.machine.hints_in", lambda _: JailHints())
        assert int(made.submit_command(["env", "TZ=XYZ-3", *command]).result()) == 7
        with pytest.warns(RuntimeWarning, match="ran in UTC"):
            assert int(made.submit_command(command).result()) == 4


@pytest.mark.parametrize(("first", "kept"), [("UTC0", ()), ("ABC-1", ("", "ABC-1"))])
def test_a_resumed_command_keeps_the_zone_of_its_first_run(move_to, tmp_path, first, kept):
    for zone in (first, "XYZ-3"):
        move_to(zone)
        with opened("date", folder=tmp_path / "out") as store:
            assert store.zone == kept


@pytest.mark.parametrize("texts", [("/a" * 513,), ("/a\0b",), ("", "../a", "A-1"), ("", "", "A" * 129)])
def test_malformed_hints_set_no_variable(texts):
    call = Call(1, 64 << 20, 1, b"", ("true",))
    assert hints_in(memoryview(JailHints(*texts).packed())).applied_to(call) == call
