"""A native call converts times as the script does."""

import shutil
import time
from pathlib import Path

import pytest

from noria import NativeExecutor
from noria.native.client.functions import NativeFunction
from noria.native.client.image.build import ImageBuilder
from noria.native.client.image.origins import ModuleTransferPolicy
from noria.work.preludes.call_setup import call_setup
from tests.native.warm_jail import run, send  # noqa: F401

BERLIN = "/usr/share/zoneinfo/Europe/Berlin"


def hours():
    return [time.localtime(stamp).tm_hour for stamp in (1_700_003_000, 1_690_000_000)]


@pytest.fixture
def move_to():
    with pytest.MonkeyPatch.context() as patch:

        def move_to(zone):
            patch.setenv("TZ", zone)
            time.tzset()

        yield move_to
    time.tzset()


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
@pytest.mark.filterwarnings("ignore:an earlier executor has made the same call")
def test_results_from_another_zone_are_reused_with_a_warning(move_to, tmp_path):
    def resumed():
        with NativeExecutor.local(1, resume=tmp_path / "run") as executor:
            return executor.submit(hours).result()

    move_to("UTC0")
    assert resumed() == resumed() == [23, 4]
    move_to("XYZ-3")
    with pytest.warns(RuntimeWarning, match=r"time zone UTC, and new ones get XYZ \(UTC\+3\)"):
        assert resumed() == [23, 4]
