"""Founders retire, from the fork ``repairs`` on."""

import random
from pathlib import Path

import pytest

from noria.account.providers.node_errors import CallFailed
from noria.bindings import retirement
from noria.bindings.members import (
    RETIRE_GAS,
    is_member,
    read_founders,
    read_members,
    read_objectors,
    read_retire_votes,
    read_retired,
    read_supporters,
)
from noria.bindings.retirement import RetirementEffect, read_effect, votes_needed
from noria.execution.contract import Members
from noria.execution.spec.forks import FORKS_AT_GENESIS, REPAIRS
from noria.execution.system_contracts import MEMBERS
from noria.primitives.types import ZERO_ADDRESS, Address
from tests.contracts.miners.member_group import BEFORE_REPAIRS, GUEST, OTHER, Group, crowded_group
from tests.contracts.network import GENESIS_SECONDS, SMALL, Reverted, address, network_spec

pytestmark = pytest.mark.slow


def group_of(path: Path, founders: int) -> Group:
    return Group(path, spec=network_spec(founders))


def retire(group: Group, voter: int, target: int, yes: bool = True) -> bool:
    """Vote, and return whether the target retires."""
    data = Members.encode("retire", address(target), yes)
    logs = group.network.send_data(voter, MEMBERS, data, gas=RETIRE_GAS)["logs"]
    event = ["0x" + Members.topic("Retired").hex(), "0x" + address(target).hex().rjust(64, "0")]
    assert [log["topics"] for log in logs] in ([], [event])
    return bool(logs)


@pytest.mark.parametrize(("founders", "needed"), [(2, 2), (3, 2), (4, 3), (5, 4), (6, 4)])
async def test_two_thirds_of_the_founders_retire_one(tmp_path: Path, founders: int, needed: int) -> None:
    group = group_of(tmp_path, founders)
    target = founders - 1
    assert votes_needed(founders) == needed
    record, balance = group.network.miner(target), group.network.balance(address(target))
    assert not retire(group, 0, target)
    assert [retire(group, voter, target) for voter in range(needed)] == [False] * (needed - 1) + [True]
    assert await read_retired(group) == [address(target)]
    assert await read_founders(group) == await read_members(group) == list(map(address, range(target)))
    assert group.network.miner(target) == record
    assert group.network.balance(address(target)) == pytest.approx(balance), "less the gas of its own vote"


async def test_a_founder_retires_by_its_own_vote_unless_it_is_the_last(tmp_path: Path) -> None:
    group = group_of(tmp_path, 3)
    assert not retire(group, 1, 1, yes=False)
    assert retire(group, 1, 1)
    assert not retire(group, 0, 2)
    assert retire(group, 0, 0)
    with pytest.raises(Reverted, match="the last founder"):
        retire(group, 2, 2)
    assert await read_retired(group) == [address(0), address(1)]


async def test_a_withdrawn_vote_and_that_of_a_retired_founder_do_not_count(tmp_path: Path) -> None:
    group = group_of(tmp_path, 5)
    for voter in 0, 1, 2:
        retire(group, voter, 4)
    retire(group, 0, 4, yes=False)
    retire(group, 1, 1)
    assert not retire(group, 3, 4)
    assert await read_retire_votes(group, address(4)) == [address(2), address(3)]
    assert retire(group, 0, 4)


async def test_votes_that_suffice_after_another_retirement_act_when_a_yes_is_repeated(tmp_path: Path) -> None:
    group = group_of(tmp_path, 4)
    retire(group, 0, 2)
    retire(group, 1, 2)
    retire(group, 3, 3)
    assert not retire(group, 2, 2, yes=False)
    assert await is_member(group, address(2))
    assert retire(group, 0, 2)


async def test_only_active_founders_vote_and_retire(tmp_path: Path) -> None:
    group = group_of(tmp_path, 3)
    group.vote(0, "vouch", GUEST, True)
    retire(group, 2, 2)
    for call in ("vouch", OTHER, True), ("welcome", OTHER), ("retire", address(0), True):
        with pytest.raises(Reverted, match="has retired"):
            group.vote(2, *call)
        with pytest.raises(Reverted, match="only a founder"):
            group.vote(7, *call)
    for target in GUEST, ZERO_ADDRESS, address(2):
        for yes in True, False:
            with pytest.raises(Reverted, match="not an active founder"):
                group.vote(0, "retire", target, yes)
    group.vote(0, "vouch", address(2), True)
    assert not await is_member(group, address(2))


async def test_the_last_of_64_founders_retires_within_the_fixed_gas(tmp_path: Path) -> None:
    group = crowded_group(tmp_path)
    group.vote(0, "vouch", GUEST, True)
    group.vote(0, "vouch", OTHER, False)
    data = Members.encode("retire", (await read_founders(group))[-2], True)
    assert int(group.network.send_data(0, MEMBERS, data, gas=RETIRE_GAS)["gasUsed"], 16) < RETIRE_GAS * 0.75
    assert retire(group, 0, 0)
    assert not await is_member(group, GUEST)
    assert await read_objectors(group, OTHER) == []
    founders = await read_founders(group)
    page = Members.encode("members", [founders[-1]] * 256)
    assert len(founders) == 63
    assert await group.estimate_gas(address(0), MEMBERS, page, 0) < 4_000_000


async def test_votes_from_before_the_fork_stay_and_end_with_their_founder(tmp_path: Path) -> None:
    group = Group(tmp_path, (*BEFORE_REPAIRS, (REPAIRS, GENESIS_SECONDS + 8 * SMALL.slot_seconds)))
    group.vote(0, "vouch", GUEST, True)
    group.vote(0, "vouch", OTHER, False)
    group.vote(1, "vouch", OTHER, True)
    assert await read_retired(group) is None
    with pytest.raises(Reverted):
        retire(group, 0, 0)
    for _ in range(8):
        group.network.extend()
    assert await read_retired(group) == []
    assert [await is_member(group, each) for each in (GUEST, OTHER)] == [True, False]
    assert await read_effect(group, address(0)) == RetirementEffect([GUEST], [OTHER], "")
    retire(group, 0, 0)
    assert [await is_member(group, each) for each in (GUEST, OTHER)] == [False, True]


async def test_lists_that_may_be_incomplete_say_so(tmp_path: Path, monkeypatch) -> None:
    group = Group(tmp_path, FORKS_AT_GENESIS)
    group.network.register(7)
    known, forgotten, recent = (Address(bytes([number]) * 20) for number in (1, 2, 3))
    for account in GUEST, known, forgotten, recent:
        group.vote(0, "vouch", account, True)
    oldest = (await group.head()).number
    with monkeypatch.context() as patch:
        patch.setattr(retirement, "ACCOUNTS_MAX", 5)
        assert await read_effect(group, address(0)) == RetirementEffect(
            [GUEST, known], [], "only 5 of 7 accounts were examined"
        )
    all_logs = group.logs

    async def logs(addresses, topics, first, last):
        if first < oldest:
            raise CallFailed("eth_getLogs", 4444, f"this node keeps blocks from {oldest}", None)
        return await all_logs(addresses, topics, first, last)

    group.logs = logs
    gap = f"this node keeps no logs from before block {oldest}"
    assert await read_effect(group, address(0), [known]) == RetirementEffect([known, GUEST, recent], [], gap)


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(n, marks=pytest.mark.soak) for n in range(2, 40))])
async def test_any_votes_give_the_members_of_the_model(tmp_path: Path, seed: int) -> None:
    choose = random.Random(seed).choice
    group = group_of(tmp_path, 6)
    active = list(range(6))
    accounts = [*map(address, active), *(Address(bytes([number]) * 20) for number in range(1, 7))]
    votes: dict[Address, dict[int, bool]] = {account: {} for account in accounts}
    retiring: dict[int, set[int]] = {founder: set() for founder in active}

    def voters(account: Address, yes: bool) -> list[Address]:
        return [address(each) for each in active if votes[account].get(each) == yes]

    def members() -> set[Address]:
        guests = {each for each in accounts[6:] if voters(each, True) and not voters(each, False)}
        return guests | set(map(address, active))

    while len(active) > 1:
        voter = choose(active)
        account = choose(accounts[4:])
        yes = choose([True, True, True, False])
        if choose([True, False]):
            group.vote(voter, "vouch", account, yes)
            votes[account][voter] = yes
        else:
            target = choose([*[each for each in active if each != voter] * 5, voter])
            retiring[target] = retiring[target] | {voter} if yes else retiring[target] - {voter}
            is_due = yes and (voter == target or len(retiring[target] & set(active)) / len(active) > 0.66)
            before = members()
            expelled = {each for each in accounts[6:] if voters(each, False)}
            effect = await read_effect(group, address(target)) if is_due else None
            assert retire(group, voter, target, yes) == is_due
            if effect:
                active.remove(target)
                assert set(effect.leaving) == before - members() - {address(target)}
                assert set(effect.returning) == {each for each in expelled if not voters(each, False)}
                assert set(effect.returning) >= members() - before
        answer = await group.call(MEMBERS, Members.encode("members", accounts))
        assert set(Members.decode("members", answer)) == members()
        assert await read_supporters(group, account) == voters(account, True)
        assert await read_objectors(group, account) == voters(account, False)
