"""A member does not change its release while it hosts a submitted script."""

from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from noria.bindings.access import ChainAccessError
from noria.cli.network.stopping import DrainOptions, StopGuard
from noria.operate.network.group.folder import Member, save_member
from noria.operate.network.upgrade import scripts
from noria.primitives.errors import OperationError
from tests.releases import OLD_AGENT, OWN_AGENT

SILENT = OperationError("it does not answer")
DETACHED = [{"job": 6, "script": ""}]
SCRIPT = [*DETACHED, {"job": 7, "script": "0" * 16}]


@pytest.fixture
def stop(tmp_path, monkeypatch):
    """Return a function that asks a command's guard whether the node of a member may stop."""

    def stop(work, *, version=OLD_AGENT, restarts=True):
        access = Mock(ask=AsyncMock(side_effect=[version]))
        monkeypatch.setattr(scripts, "RpcAccess", lambda _: nullcontext(access))
        monkeypatch.setattr(scripts, "read_own_work", AsyncMock(side_effect=[work]))
        StopGuard(DrainOptions(), is_sure=True, restarts=restarts)([tmp_path])

    save_member(tmp_path, Member("uni", ""))
    monkeypatch.setattr(scripts, "miner_at", Mock())
    return stop


def test_the_update_names_the_script_and_both_ways_on(stop):
    with pytest.raises(
        scripts.ScriptsRun, match=r"of job 7, so.*noria job cancel.*install the node's release"
    ):
        stop(SCRIPT)


def test_the_silence_of_the_own_miner_is_no_permission(stop):
    with pytest.raises(OperationError, match=r"unknown whether a submitted script runs.*network down"):
        stop(SILENT)


@pytest.mark.parametrize(
    ("work", "options"),
    [
        pytest.param(DETACHED, {}, id="only detached calls"),
        pytest.param(SCRIPT, {"version": OWN_AGENT}, id="a restart within one release"),
        pytest.param(SILENT, {"version": "noria/v0.7.0/linux"}, id="a release without scripts"),
        pytest.param(SILENT, {"version": ChainAccessError("stuck")}, id="a stuck node"),
        pytest.param(SCRIPT, {"restarts": False}, id="a stop"),
    ],
)
def test_nothing_else_keeps_a_node_running(stop, work, options):
    stop(work, **options)
