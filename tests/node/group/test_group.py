"""Invitations, the lobby and a group's genesis, in one process."""

import asyncio
import re
import socket
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.bindings.execution_access import TIP_MIN
from noria.chain.recovery import CLOSED_MAX
from noria.consensus.weight import bond_weight_limit
from noria.execution.dev.contracts import CREATE2_DEPLOYER, MULTICALL3
from noria.execution.spec.chain_spec import ChainSpec, GenesisAccount, SpecError
from noria.market.miner.payment.batching import COMMIT_GAS, covers
from noria.market.sponsorship import Pay
from noria.node.devnet.founding import MINER_FUNDS, founding_spec
from noria.node.group import issued, lobby, messages
from noria.node.group.errors import GroupError, InvalidInvitation, NoAnswer, WrongCode
from noria.node.group.genesis import FUND, PARAMETERS, founded_spec, group_spec, received_spec
from noria.node.group.invitation import Invitation, parse_invitation
from noria.node.group.inviter import Inviter
from noria.node.group.issued import ALLOWANCE, IssuedInvitations, id_of
from noria.node.group.messages import Founded, Poll, Reply, Request, Waiting
from noria.node.programs.science import pins_science
from noria.operate.network.group import allowances
from noria.primitives.hashes import blake3
from tests.node.group.founding import BLS, CODE, GROUP, HOST, KEYS, OTHER_KEYS, Room, founder, seat


@pytest.fixture
async def room(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Room]:
    lines, stored = asyncio.Queue[str](), IssuedInvitations(tmp_path)
    stored.add(KEYS.key)
    opened = lobby.Lobby(
        "uni",
        GROUP,
        seat(0, 1),
        lines.put_nowait,
        stored,
        science=getattr(request, "param", False),
        reporter_programs=(bytes(32),) * getattr(request, "param", False),
    )
    listener = socket.create_server((HOST, 0))
    async with await opened.open(listener), AsyncExitStack() as stack:
        yield Room(opened, Invitation(HOST, listener.getsockname()[1], CODE), lines, stack, stored)


@pytest.mark.long
@given(st.text() | st.from_regex(r"[a-z0-9.]{0,9}(:\d{1,6})?/[a-zA-Z2-9]{15,17}", fullmatch=True))
def test_any_line_is_refused_or_survives_printing(line: str) -> None:
    try:
        invitation = parse_invitation(line)
    except InvalidInvitation:
        return
    assert parse_invitation(invitation.line) == invitation
    assert invitation.code not in repr(invitation)


def test_a_code_gives_the_same_fund_and_chain_in_every_version() -> None:
    assert (KEYS.fund.address.hex(), KEYS.chain_id) == (
        "bec6858b4cc9549081efb88c3f363b69ff6c2700",
        1287332412177,
    )


def test_a_reply_is_valid_only_for_its_request_and_its_code() -> None:
    first, second = (messages.seal_request(KEYS, messages.Hello()) for _ in range(2))
    reply = KEYS.seal(b"reply", first)
    assert KEYS.unseal(reply, first) == b"reply"
    cases = [
        (KEYS, reply, second),
        (OTHER_KEYS, reply, first),
        (KEYS, first, first),
        (KEYS, reply + b" ", first),
    ]
    for keys, message, request in cases:
        with pytest.raises(WrongCode):
            keys.unseal(message, request)


@pytest.mark.long
@given(st.integers(0, 700), st.integers(0, 9), st.binary(max_size=9))
def test_damaged_messages_cause_only_named_errors(at: int, cut: int, new: bytes) -> None:
    def damaged(message: object) -> bytes:
        data = msgspec.json.encode(message)
        return data[:at] + new + data[at + cut :]

    async def handler(_: Request) -> Reply:
        return Waiting("")

    own, inviter = founder(0), Inviter(Invitation(HOST, 1, CODE), KEYS)
    request = KEYS.seal(bytes(messages.NONCE_BYTES) + damaged(Poll(b"", 1, own)))
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        assert KEYS.unseal(runner.run(messages.answer(KEYS, request, handler)), request)
    response = {"result": "0x" + KEYS.seal(damaged(Founded(1, (own,), b"", ())), request).hex()}
    for data in (msgspec.json.encode(response), damaged(response)):
        with suppress(GroupError):
            assert isinstance(inviter.read_reply(data, request), Founded)


@pytest.mark.long
async def test_the_others_sign_again_if_a_founder_leaves_before_it_signs(room: Room) -> None:
    staying = asyncio.create_task(room.join(1))
    assert await room.lines.get() == "ws1 (127.0.0.1) has joined: 2 machines."
    leaving = await room.sit(2)
    assert (await asyncio.gather(room.found(), leaving.__aexit__()))[0] == []
    assert [await room.lines.get() for _ in range(2)][1] == "ws2 (127.0.0.1) has left."
    [spec] = await room.found()
    assert await staying == spec
    assert [miner.peer_id for miner in spec.miners] == [b"peer0", b"peer1"]


@pytest.mark.long
@pytest.mark.parametrize(("room", "is_pinned"), [(True, True), (False, False)], indirect=["room"])
async def test_the_founders_pin_the_runtimes_that_the_creator_chose(room: Room, is_pinned: bool) -> None:
    joining = asyncio.create_task(room.join(1))
    await room.lines.get()
    [spec] = await room.found()
    assert await joining == spec
    assert joining.result().reporter_programs == (bytes(32),) * is_pinned
    assert pins_science(spec) == is_pinned


async def test_a_signature_for_another_time_costs_the_seat(room: Room) -> None:
    inviter = await room.connect()
    joining = asyncio.create_task(inviter.found(await room.reachable(1), lambda _: founder(1), print))
    await room.lines.get()
    assert await room.found() == []
    with pytest.raises(GroupError, match="signature is invalid"):
        await joining


async def test_a_wrong_code_names_the_machine(room: Room) -> None:
    with pytest.raises(WrongCode, match=rf"{HOST} \(port {room.invitation.port}\).*mistyped or old"):
        await Inviter(room.invitation, OTHER_KEYS).__aenter__()


async def test_an_invitation_brings_the_groups_key_which_gives_no_seat(room: Room) -> None:
    inviter = await room.connect()
    admission = inviter.welcome.admission
    assert inviter.group_keys().key == GROUP.key != admission.masked_key
    assert int(admission.left_wei) == ALLOWANCE
    with pytest.raises(WrongCode):
        await Inviter(room.invitation, GROUP).__aenter__()


async def test_a_holder_s_status_shows_the_rest_of_its_invitation(room: Room, monkeypatch) -> None:
    monkeypatch.setattr(allowances, "ANSWER_SECONDS", 60)
    sponsor, name = room.invitation.sponsor(), id_of(KEYS.key)

    async def status(is_member: bool = False) -> str:
        return "".join(await allowances.held_lines(sponsor, is_member=is_member))

    assert "--extend" not in await status()
    room.issued.charge(room.issued.get(name), Pay(bytes(16), bytes(20), str(ALLOWANCE * 19 // 20)))
    assert re.search(f"has 500 NOR left until .*--extend {name}", await status())
    room.issued.revoke(name)
    assert "does not pay" in await status()
    assert not await status(is_member=True)
    monkeypatch.setattr(allowances, "ANSWER_SECONDS", 0)
    assert "is unknown" in await status()


async def test_an_expired_or_revoked_invitation_founds_nothing(room: Room) -> None:
    seated = await room.sit(1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(issued, "time", SimpleNamespace(time=lambda: time.time() + issued.LIFE_SECONDS))
        with pytest.raises(GroupError, match=r"expired at .*noria network invite"):
            await room.connect()
    room.issued.revoke(id_of(KEYS.key))
    with pytest.raises(WrongCode, match="revoked"):
        await seated.ask(Poll(seated.welcome.session))
    assert [await room.lines.get() for _ in range(2)][1] == "ws1 (127.0.0.1) has left."


async def test_closed_ports_are_named(room: Room) -> None:
    with socket.socket() as closed:
        closed.bind((HOST, 0))
        port = closed.getsockname()[1]
        inviter = await room.connect()
        await inviter.ask(msgspec.structs.replace(seat(1, port), session=inviter.welcome.session))
        with pytest.raises(NoAnswer, match=f"{HOST} .* port {port} .*address changed"):
            await Inviter(Invitation(HOST, port, CODE), KEYS).__aenter__()
    assert f"ws1 (127.0.0.1) has joined: 2 machines; its port {port} is closed" in await room.lines.get()


async def test_a_port_that_leads_to_another_machine_counts_as_closed(room: Room) -> None:
    port, inviter = (await room.reachable(2)).machine.port, await room.connect()
    await inviter.ask(msgspec.structs.replace(seat(1, port), session=inviter.welcome.session))
    assert f"its port {port} is closed" in await room.lines.get()


async def test_one_key_gets_one_seat(room: Room) -> None:
    await room.sit(1)
    with pytest.raises(GroupError, match=r"ws1 \(127.0.0.1, port \d+\) already uses the same key"):
        await room.join(1)


async def test_a_request_from_another_connection_is_refused(room: Room) -> None:
    first, second = await room.sit(1), await room.connect()
    with pytest.raises(GroupError, match="another connection"):
        await second.ask(Poll(first.welcome.session))


@pytest.mark.parametrize(("offset", "words"), [(60, "s behind"), (-60, "s ahead of")])
async def test_other_clocks_and_versions_are_noticed(room: Room, offset: int, words: str) -> None:
    same = await room.connect()
    assert (same.clock_problem(), same.version_problem()) == (None, None)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lobby, "time", SimpleNamespace(time=lambda: time.time() + offset))
        patch.setattr(messages, "VERSION", "99.0")
        other = await room.connect()
    assert f"{words} the clock of {HOST}" in str(other.clock_problem())
    assert "runs noria 99.0" in str(other.version_problem())


async def test_an_inviter_with_another_version_is_named(room: Room) -> None:
    inviter = await room.connect()
    assert inviter.version_problem() is None
    inviter.welcome = msgspec.structs.replace(inviter.welcome, version="0.8.0")
    assert "runs noria 0.8.0" in str(inviter.version_problem())


def test_the_smallest_job_covers_its_gas_from_the_first_block() -> None:
    spec = group_spec("uni", GROUP, 1, [founder(0)])
    one_call_wei = 10**6 * spec.parameters.floor_min_wei
    assert covers(one_call_wei, COMMIT_GAS, spec.base_fee_per_gas + TIP_MIN)


def test_only_the_founders_have_money_but_an_old_groups_fund_is_accepted() -> None:
    founders = [founder(number) for number in range(3)]
    spec = group_spec("uni", GROUP, 1, founders)
    assert {address: each.balance for address, each in spec.alloc.items() if not each.code} == {
        each.work.miner: MINER_FUNDS + FUND // 3 for each in founders
    }
    shared = {"name": "uni", "chain_id": GROUP.chain_id, "timestamp": 1, "extra_data": b"noria-group"}
    old = founding_spec(founders, parameters=PARAMETERS, funds={KEYS.fund.address: FUND}, **shared)
    assert received_spec("uni", old.to_json()) == old
    two_funds = replace(old, alloc={**old.alloc, OTHER_KEYS.fund.address: GenesisAccount(1)})
    with pytest.raises(SpecError, match="its accounts"):
        received_spec("uni", two_funds.to_json())


def test_a_changed_specification_is_refused() -> None:
    founders = (founder(0), founder(1))
    spec = group_spec("uni", GROUP, 1, founders)
    assert received_spec("uni", spec.to_json()) == spec
    richer = replace(spec, alloc={**spec.alloc, OTHER_KEYS.fund.address: GenesisAccount(FUND)}).to_json()
    checks: dict[str, Callable[[], ChainSpec]] = {
        "its accounts": lambda: received_spec("uni", richer),
        "another group": lambda: received_spec("other", spec.to_json()),
        "another Python": lambda: received_spec("uni", replace(spec, programs=()).to_json()),
        "differs": lambda: founded_spec("uni", GROUP, Founded(1, founders, blake3(richer), ()), founders[1]),
        "omits": lambda: founded_spec("uni", GROUP, Founded(1, founders, b"", ()), founder(2)),
    }
    for words, check in checks.items():
        with pytest.raises(SpecError, match=words):
            check()


def test_each_founder_can_buy_the_jury_and_the_weight_and_an_invitation_buys_bonds() -> None:
    spec = group_spec("uni", GROUP, 1, [founder(number) for number in range(len(BLS))])
    bonds = sum(miner.bond for miner in spec.miners)
    weight = sum(spec.grants.values()) + bond_weight_limit(spec.parameters, bonds)
    # Three times the others' weight, with the whole price of the work that earns it. Seats cost only bond.
    price = 3 * weight * (spec.parameters.bond_per_weight_wei + spec.parameters.floor_min_wei)
    assert price > 3 * bonds
    # In the largest group, the others have this many times the weight, and a founder that much less money.
    growth = messages.FOUNDERS_MAX // len(BLS)
    assert growth * price < min(spec.alloc[miner.address].balance for miner in spec.miners) // growth
    bought = [wei // spec.parameters.bond_min_wei for wei in (ALLOWANCE, issued.NATIVE_ALLOWANCE)]
    assert bought == [2, 6_250]


def test_twelve_idle_founders_outweigh_four_busy_ones() -> None:
    spec = group_spec("uni", GROUP, 1, [founder(number) for number in range(16)])
    grants = sorted(spec.grants.values())
    away = sum(grants[12:]) + 4 * bond_weight_limit(spec.parameters, spec.miners[0].bond)
    assert sum(grants[:12]) > 2 * away
    covered = spec.miners[0].bond // spec.parameters.bond_per_capacity_wei
    assert {miner.capacity for miner in spec.miners} == {covered}


def test_the_inactivity_window_outlasts_a_night_and_fits_the_cache() -> None:
    assert PARAMETERS.leak_epochs * PARAMETERS.epoch_slots * PARAMETERS.slot_seconds >= 86_400
    assert PARAMETERS.leak_epochs < CLOSED_MAX * 3 // 4


def test_a_group_has_the_true_contracts_of_the_tools_or_none():
    spec = group_spec("uni", GROUP, 1, [founder(0)])
    assert {address for address, each in spec.alloc.items() if each.code} == {CREATE2_DEPLOYER, MULTICALL3}
    older = replace(spec, alloc={address: each for address, each in spec.alloc.items() if not each.code})
    assert received_spec("uni", older.to_json()) == older
    assert MULTICALL3.hex().encode() not in older.engine_json()
    for change in ({"code": b"\0"}, {"balance": 1}):
        false = replace(spec, alloc={**spec.alloc, MULTICALL3: replace(spec.alloc[MULTICALL3], **change)})
        with pytest.raises(SpecError, match="its accounts"):
            received_spec("uni", false.to_json())
