"""A public network's genesis, and the lobby that founds it."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from noria.execution.spec.chain_spec import ChainSpec, SpecError
from noria.execution.spec.hub_parameters import MAIN_HUB
from noria.execution.spec.upgrades import has_strangers, missing_forks
from noria.node.group import lobby
from noria.node.group.errors import GroupError
from noria.node.group.genesis import founded_spec, group_spec, lobby_spec, received_spec
from noria.node.group.invitation import Invitation
from noria.node.group.issued import IssuedInvitations
from noria.node.group.messages import Founded
from noria.node.group.public_genesis import PUBLIC, REHEARSAL
from noria.node.programs.science import pins_science
from noria.operate.network.group.using import use_network
from noria.primitives.errors import OperationError
from noria.primitives.hashes import blake3
from noria.primitives.types import NOR
from tests.node.group.founding import CODE, GROUP, HOST, KEYS, Room, founder, seat

FOUNDERS = [founder(number) for number in range(4)]


@pytest.fixture
async def room(tmp_path: Path) -> AsyncIterator[Room]:
    lines, stored = asyncio.Queue[str](), IssuedInvitations(tmp_path)
    stored.add(KEYS.key)
    opened = lobby.Lobby("uni", GROUP, seat(0, 1), lines.put_nowait, stored, science=True, kind="public")
    listener = socket.create_server((HOST, 0))
    async with await opened.open(listener), AsyncExitStack() as stack:
        yield Room(opened, Invitation(HOST, listener.getsockname()[1], CODE), lines, stack, stored)


@pytest.mark.long
async def test_four_founders_compute_one_public_genesis(room: Room) -> None:
    joining = asyncio.gather(*map(room.join, (1, 2, 3)))
    for _ in range(3):
        await room.lines.get()
    [spec] = await room.found()
    assert await joining == [spec] * 3
    assert (spec.is_public, spec.parameters, spec.hub, pins_science(spec)) == (True, PUBLIC, MAIN_HUB, True)
    assert [each.balance for each in spec.alloc.values() if each.balance] == [40_000_000 * NOR] * 4
    assert {(miner.bond, miner.grant) for miner in spec.miners} == {(10_000_000 * NOR, 2 * 10**17)}
    assert ChainSpec.from_json(spec.to_json()) == spec
    assert not missing_forks(spec)


async def test_a_founder_that_claims_the_work_of_a_grant_loses_its_seat(room: Room) -> None:
    """Attack: a founder claims weight for genesis work that it has not done.

    A public lobby accepts at most the fuel of four units.
    """

    def boasting(timestamp: int):
        honest = founder(1, timestamp)
        return replace(honest, work=replace(honest.work, fuel=10**18, weight=10**18))

    inviter = await room.connect()
    joining = asyncio.create_task(inviter.found(await room.reachable(1), boasting, print))
    await room.lines.get()
    assert await room.found() == []
    with pytest.raises(GroupError, match="claims more genesis work"):
        await joining


async def test_the_founders_invitation_sends_no_jobs(room: Room) -> None:
    with pytest.raises(OperationError, match="only for founders"):
        await use_network(room.invitation, 5, print)


@pytest.mark.parametrize(("kind", "parameters"), [("public", PUBLIC), ("rehearsal", REHEARSAL)])
def test_hosts_distrust_each_other_and_no_invitation_joins_later(kind, parameters) -> None:
    spec = lobby_spec(kind, "uni", GROUP, 1, FOUNDERS)
    assert (spec.parameters, spec.is_public, has_strangers(spec, 1)) == (parameters, True, True)
    assert bool(spec.rehearsal_warning) == (kind == "rehearsal")
    with pytest.raises(SpecError, match="no invitation joins"):
        received_spec("uni", spec.to_json())


def test_a_founder_refuses_fewer_than_four_founders_and_another_kind() -> None:
    def founded(kind, founders):
        spec = lobby_spec(kind, "uni", GROUP, 1, founders)
        return Founded(1, tuple(founders), blake3(spec.to_json()), ())

    with pytest.raises(SpecError, match="needs 4 founders"):
        founded_spec("uni", GROUP, founded("public", FOUNDERS[:3]), FOUNDERS[0], kind="public")
    for announced, real in (("public", "rehearsal"), ("group", "public"), ("public", "group")):
        with pytest.raises(SpecError, match="differs"):
            founded_spec("uni", GROUP, founded(real, FOUNDERS), FOUNDERS[0], kind=announced)


def test_a_lobby_founds_the_same_group_as_before() -> None:
    assert lobby_spec("group", "uni", GROUP, 1, FOUNDERS).to_json() == (
        group_spec("uni", GROUP, 1, FOUNDERS).to_json()
    )


@pytest.mark.parametrize("shift_seconds", [-2 * 86_400, 3_600])
async def test_a_founder_signs_no_genesis_time_far_from_its_clock(
    room: Room, monkeypatch, shift_seconds
) -> None:
    """Attack: the lobby's machine backdates a public genesis, or adds founders of its own.

    A founder signs only a time within 60 s of its clock. No rule stops added founders: each machine prints
    the root and the accounts, which people must compare.
    """
    monkeypatch.setattr(lobby, "START_SECONDS", shift_seconds)
    joining = asyncio.create_task(room.join(1))
    await room.lines.get()
    assert await room.found() == []
    with pytest.raises(GroupError, match="genesis time"):
        await joining
