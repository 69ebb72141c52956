"""The rules of `Members`, read as miners and clients read them."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria.bindings.access import ChainAccessError
from noria.bindings.members import VOUCH_GAS, is_member, read_founders, read_members, read_objectors
from noria.execution.contract import Members
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.forks import FORKS, FORKS_AT_GENESIS, FOUNDERS_MAX, NATIVE, REPAIRS
from noria.execution.spec.genesis import possession_message
from noria.execution.system_contracts import MEMBERS, MINER_REGISTRY
from noria.node.group import messages
from noria.primitives.types import ZERO_ADDRESS, Address
from tests.contracts.network import (
    GENESIS_SECONDS,
    SMALL,
    Network,
    Reverted,
    _with_forks,
    address,
    bls_key,
    genesis_miner,
    network_spec,
)
from tests.market.chains import EngineAccess

BEFORE_NATIVE = FORKS_AT_GENESIS[: list(FORKS).index(NATIVE)]
BEFORE_REPAIRS = FORKS_AT_GENESIS[: list(FORKS).index(REPAIRS)]
GUEST, OTHER = address(7), address(8)


class Group(EngineAccess):
    """A chain whose founders are the accounts 0 to 2, unless `spec` has others."""

    def __init__(self, path: Path, forks=FORKS_AT_GENESIS, spec: ChainSpec | None = None) -> None:
        self.network = Network.start(path, _with_forks(spec or network_spec(3), forks))
        super().__init__(SimpleNamespace(network=self.network, block=-1))

    def vote(self, sender: int, function: str, *arguments: object, value: int = 0) -> dict:
        data = Members.encode(function, *arguments)
        return self.network.send_data(sender, MEMBERS, data, gas=VOUCH_GAS, value=value)


@pytest.fixture(params=[BEFORE_REPAIRS, FORKS_AT_GENESIS], ids=["native", "repairs"])
def group(tmp_path: Path, request: pytest.FixtureRequest) -> Group:
    return Group(tmp_path, request.param)


async def test_only_the_founders_are_members_at_first(group: Group) -> None:
    group.network.register(7)
    assert await read_founders(group) == await read_members(group) == [address(0), address(1), address(2)]
    assert not await is_member(group, GUEST)
    assert not await is_member(group, ZERO_ADDRESS)


@pytest.mark.long
@pytest.mark.parametrize("founder", range(3))
async def test_one_founders_yes_admits_only_that_account(group: Group, founder: int) -> None:
    group.network.register(7)
    [log] = group.vote(founder, "vouch", GUEST, True)["logs"]
    assert [topic[-40:] for topic in log["topics"][1:]] == [address(founder).hex(), GUEST.hex()]
    assert int(log["data"], 16) == 1
    assert (await read_members(group))[3:] == [GUEST]
    assert not await is_member(group, OTHER)


async def test_one_no_outweighs_every_yes_until_its_own_founder_replaces_it(group: Group) -> None:
    for founder, yes in ((0, True), (1, False), (2, False), (0, True)):
        group.vote(founder, "vouch", GUEST, yes)
    assert await read_objectors(group, GUEST) == [address(1), address(2)]
    group.vote(1, "vouch", GUEST, True)
    assert await read_objectors(group, GUEST) == [address(2)]
    assert not await is_member(group, GUEST)
    group.vote(2, "vouch", GUEST, True)
    assert await is_member(group, GUEST)
    group.vote(2, "vouch", GUEST, False)
    assert not await is_member(group, GUEST)


async def test_a_welcome_admits_but_undoes_no_expulsion(group: Group) -> None:
    group.vote(0, "welcome", GUEST)
    assert await is_member(group, GUEST)
    group.vote(0, "vouch", GUEST, False)
    assert group.vote(0, "welcome", GUEST)["logs"] == []
    group.vote(1, "welcome", GUEST)
    assert not await is_member(group, GUEST)


async def test_a_founder_cannot_be_expelled(group: Group) -> None:
    group.vote(0, "vouch", address(2), False)
    group.vote(1, "vouch", address(2), False)
    assert await is_member(group, address(2))


@pytest.mark.parametrize("call", [("vouch", OTHER, True), ("vouch", GUEST, False), ("welcome", OTHER)])
def test_a_later_member_has_no_vote(group: Group, call: tuple) -> None:
    group.network.register(7)
    group.vote(0, "vouch", GUEST, True)
    with pytest.raises(Reverted, match="only a founder"):
        group.vote(7, *call)


def test_the_contract_takes_no_money(group: Group) -> None:
    with pytest.raises(Reverted):
        group.vote(0, "vouch", GUEST, True, value=1)


async def test_the_heir_of_a_founders_index_is_no_founder(group: Group) -> None:
    network = group.network
    network.send(2, MINER_REGISTRY, "unbond(uint256)", 1_000)
    network.grow_to_epoch(SMALL.unbonding_epochs + 1)
    network.send(2, MINER_REGISTRY, "withdraw(address)", address(2))
    network.register(7)
    assert network.miner(7)["place"] == 3
    assert await read_members(group) == [address(0), address(1)]
    group.vote(2, "vouch", GUEST, True)
    assert await is_member(group, GUEST)


def crowded_group(path: Path) -> Group:
    """Return a chain whose 64th and 65th genesis miners are the accounts 0 and 1."""
    spec, fillers = network_spec(2, parameters=replace(SMALL, miners_max=100)), []
    for number in range(100, 100 + FOUNDERS_MAX - 1):
        key, account = bls_key(number), Address(bytes([number]) * 20)
        proof = key.sign(possession_message(spec.origin, account, key.public_key))
        fillers.append(genesis_miner(0, address=account, bls_key=key.public_key, proof_of_possession=proof))
    return Group(path, spec=replace(spec, miners=(*fillers, *spec.miners)))


async def test_the_first_64_genesis_miners_are_the_founders(tmp_path: Path) -> None:
    assert messages.FOUNDERS_MAX <= FOUNDERS_MAX
    group = crowded_group(tmp_path)
    group.vote(0, "welcome", GUEST)
    assert await is_member(group, GUEST)
    group.vote(0, "vouch", GUEST, False)
    assert await read_objectors(group, GUEST) == [address(0)]
    assert not await is_member(group, GUEST)
    assert not await is_member(group, address(1))


async def test_a_chain_has_members_from_the_fork_on(tmp_path: Path) -> None:
    start = GENESIS_SECONDS + 2 * SMALL.slot_seconds
    old = Group(tmp_path / "old", BEFORE_NATIVE)
    new = Group(tmp_path / "new", (*BEFORE_NATIVE, (NATIVE, start)))
    assert old.network.extend().hash == new.network.extend().hash
    assert await read_members(new) is None
    assert not await is_member(new, address(0))
    assert old.network.extend().hash != new.network.extend().hash
    assert await read_members(old) is None
    assert await is_member(new, address(0))


async def test_a_malformed_answer_is_an_error() -> None:
    async def call(*_: object) -> bytes:
        return b"\x01"

    with pytest.raises(ChainAccessError, match="invalid list of members"):
        await is_member(SimpleNamespace(call=call), GUEST)
