"""What a machine says, and for how long, when it cannot give a call its programs."""

from types import SimpleNamespace

import pytest

from noria._core import MachineFailure
from noria.jail.conda import environments
from noria.jail.packages.cache import WheelCache
from noria.native.matchmaking.software import software_lack


@pytest.mark.parametrize(
    ("quota", "reserve", "words"),
    [
        (2 << 20, 1, "at least 3 MiB .* quota is 2 MiB: raise --native-storage$"),
        (8 << 20, 1 << 60, "the disk has .* MiB free, and must keep 1,099,511,627,776 MiB: free the disk$"),
    ],
)
def test_a_lack_of_space_names_its_cause_and_sizes(tmp_path, quota, reserve, words):
    with pytest.raises(MachineFailure, match=words):
        WheelCache(tmp_path, quota, reserve).make_room(tmp_path / "staging", 3 << 20, "a")


def test_the_failure_of_a_long_installation_is_shared_for_ten_minutes(monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr(environments, "time", clock)
    progress = environments._LockProgress()

    def fail_after_an_hour():
        with progress.attempt():
            clock.monotonic = lambda: 3600
            raise MachineFailure("no network")

    with pytest.raises(MachineFailure):
        fail_after_an_hour()
    with pytest.raises(MachineFailure, match="tries again in 601 s"):
        progress.check()


def test_a_missing_command_suggests_conda():
    call = SimpleNamespace(conda=(), machine_program="Rscript", folder="", outputs=())
    assert "conda= or --conda" in software_lack({"Rscript": False}, call)
