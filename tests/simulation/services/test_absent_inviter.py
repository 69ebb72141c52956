"""An owner can look at a service and save it while the only RPC server that its laptop knows is off."""

from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from noria.account.providers import network_access
from noria.account.providers.local_network import Candidate, NoNode
from noria.cli.app import escrow, status
from tests.simulation.kernel.client import simulate
from tests.simulation.services.story import begin


async def the_light_client_serves(world):
    stage = await begin(world)
    network_access.open_requester_access = network_access.open_access
    network_access.open_access = AsyncMock(side_effect=NoNode("no node answers"))
    network_access.find_networks = lambda _: [Candidate((), folder=Path("light"))]
    said = await stage.laptop.run(status.status)
    assert said.exit_code == 0, said.lines
    said = await stage.laptop.run(escrow.backup, file=Path("saved.tar"))
    assert [each.name for each in stage.laptop.backups()] == ["saved.tar"], said.lines


@pytest.mark.long
def test_status_and_backup_fall_back_to_the_light_client():
    outcome = simulate(the_light_client_serves)
    assert not outcome.invariant, str(outcome)
