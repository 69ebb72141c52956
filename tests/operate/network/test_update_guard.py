"""A member does not change its release while a submitted script of the old one runs in its group."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from noria.bindings.access import ChainAccessError
from noria.cli.network.stopping import DrainOptions, StopGuard
from noria.market.messages import JobActivity, MachineActivity, UnitTally
from noria.operate.network.group.folder import Member, save_member
from noria.operate.network.upgrade import scripts
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError
from tests.releases import OLD_AGENT, OWN_AGENT

HERE, OTHER = bytes([1]) * 20, bytes([2]) * 20
SILENT = "it does not answer"


def machine(**job):
    jobs = [JobActivity(7, bytes(20), True, UnitTally(1), UnitTally(), is_detached=True, **job)]
    return MachineActivity("", 1, "", 0, jobs, [])


SCRIPT, DETACHED = machine(script="0" * 16), machine()


@pytest.fixture
def stop(tmp_path, monkeypatch):
    """Return a function that asks a command's guard whether the node of a member may stop."""

    def stop(here, other, *, version=OLD_AGENT, updated=(), restarts=True):
        access = Mock(ask=AsyncMock(side_effect=[version]))
        monkeypatch.setattr(scripts, "RpcAccess", lambda _: nullcontext(access))
        monkeypatch.setattr(scripts, "ask_machines", AsyncMock(return_value={HERE: here, OTHER: other}))
        monkeypatch.setattr(scripts, "read_updated_members", AsyncMock(return_value=updated))
        StopGuard(DrainOptions(), is_sure=True, restarts=restarts)([tmp_path])

    save_member(tmp_path, Member("uni", ""))
    monkeypatch.setattr(scripts, "read_account", lambda _: SimpleNamespace(address=HERE))
    monkeypatch.setattr(scripts, "GroupNames", Mock())
    return stop


@pytest.mark.parametrize(("here", "other", "host"), [(SCRIPT, SILENT, HERE), (DETACHED, SCRIPT, OTHER)])
def test_the_update_names_the_script_and_how_to_end_it(stop, here, other, host):
    with pytest.raises(scripts.ScriptsRun, match=f"job 7 on {checksum_address(host)}.*noria job cancel"):
        stop(here, other)


def test_the_silence_of_the_own_miner_is_no_permission(stop):
    with pytest.raises(OperationError, match=r"unknown whether a submitted script runs.*network down"):
        stop(SILENT, DETACHED)


@pytest.mark.parametrize(
    ("here", "other", "options"),
    [
        pytest.param(DETACHED, SILENT, {}, id="only detached calls"),
        pytest.param(DETACHED, SCRIPT, {"updated": [OTHER]}, id="a script of the new release"),
        pytest.param(SCRIPT, SCRIPT, {"version": OWN_AGENT}, id="a restart within one release"),
        pytest.param(SILENT, SILENT, {"version": "noria/v0.7.0/linux"}, id="a release without scripts"),
        pytest.param(SILENT, SILENT, {"version": ChainAccessError("stuck")}, id="a stuck node"),
        pytest.param(SCRIPT, SCRIPT, {"restarts": False}, id="a stop"),
    ],
)
def test_nothing_else_keeps_a_node_running(stop, here, other, options):
    stop(here, other, **options)
