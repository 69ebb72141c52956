"""`AttestationRegistry`, its bindings, and jobs for miners without a bond."""

import dataclasses
from typing import Any

import pytest
from eth_abi.abi import encode
from hypothesis import given
from hypothesis import strategies as st

from noria.attestation.quotes import ACCEPTED_STATUSES, INTEL_ROOT, STATUSES, TEST_ROOT
from noria.attestation.simulator import SimulatedMachine
from noria.bindings import attestation_registry as registry
from noria.bindings.attestation_registry import FRESH_SECONDS, LIFE_SECONDS, QUOTE_BLOCKS
from noria.bindings.market import calls
from noria.bindings.market.events import address_topic
from noria.bindings.market.values import WEI_MAX, split_price
from noria.bindings.market.views import read_assignments, read_eligible_price, read_job
from noria.bindings.views import UndecodableReturnData
from noria.execution.contract import AttestationRegistry
from noria.execution.system_contracts import ATTESTATION_REGISTRY, JOB_MARKET, MINER_REGISTRY
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import format_data
from tests.attestation.forgeries import reissue
from tests.attestation.vectors import Case
from tests.contracts.conftest import Start
from tests.contracts.enclaves import (
    ASK_PRICE,
    MACHINE,
    PEER,
    SIGNER,
    attest,
    quoted,
    registration,
    with_enclaves,
)
from tests.contracts.market import CHALLENGE, CLOSE, FEE, PRICE, Market, made, market_spec
from tests.contracts.network import GENESIS_SECONDS, SMALL, Network, Reverted, address, with_handover
from tests.market.chains import EngineAccess

MINER, RIVAL = 4, 5
"""Accounts without a bond."""
OTHER_SIGNER = b"\x5c" * 20
OTHER_CODE = SimulatedMachine(measurement=b"\x66" * 32)
NOT_VALID = "the quote or its collateral is not valid at this time"


@pytest.fixture
def network(start: Start) -> Network:
    """Four bonded miners. A jail term outlasts the unbonding period."""
    parameters = dataclasses.replace(SMALL, jail_epochs=SMALL.unbonding_epochs + 3)
    network = start(with_enclaves(market_spec(parameters=parameters)), market=True)
    network.extend()
    return network


@pytest.fixture
def market(network: Network) -> Market:
    return Market(network)


@pytest.fixture
def access(market: Market) -> EngineAccess:
    return EngineAccess(market)


def advance_to(network: Network, time: int) -> None:
    assert network.extend(slot=time - GENESIS_SECONDS).timestamp == time


def is_live(network: Network, signer: bytes = SIGNER, machine: SimulatedMachine = MACHINE) -> bool:
    return bool(network.ask(ATTESTATION_REGISTRY, "is_live(address,bytes32)", "bool", signer, machine.code))


def enclave(network: Network, machine: SimulatedMachine = MACHINE) -> Any:
    result = network.call(ATTESTATION_REGISTRY, "enclave(address,bytes32)", SIGNER, machine.code)
    return registry.decode_enclave(result.output)


def retire(network: Network, miner: int = MINER) -> dict[str, Any]:
    return network.send_data(miner, ATTESTATION_REGISTRY, registry.retire_call())


def assert_refused(network: Network, reason: str, arguments: dict[str, Any], miner: int = MINER) -> None:
    # The revert reason comes from a call in the parent, which cannot read its own hash.
    network.extend()
    with pytest.raises(Reverted, match=f"Attestation: .*{reason}"):
        attest(network, miner, arguments)


def hire(market: Market, miner: int = MINER, **terms: Any) -> int:
    return market.open(named=[miner], replicas=1, **terms)


def assert_not_for_hire(market: Market, miner: int = MINER) -> None:
    with pytest.raises(Reverted, match="a named miner cannot be hired"):
        hire(market, miner)


# ---------------------------------------------------------------- registration


@pytest.mark.parametrize(("number", "kind"), [(0, "sgx"), (1, "tdx")])
async def test_a_registration_stores_the_claims(
    network: Network, access: EngineAccess, number: int, kind: str
) -> None:
    machine = SimulatedMachine(kind=kind, status="SWHardeningNeeded")
    receipt = attest(network, MINER, quoted(network, MINER, machine=machine) | {"ask_price": WEI_MAX})
    now = network.engine.head.timestamp
    expected = registry.RegisteredEnclave(
        miner=address(MINER),
        signer=SIGNER,
        kind=number,
        status=1,
        code=machine.code,
        platform=machine.platform,
        evaluation=17,
        since=now,
        until=now + LIFE_SECONDS,
        quote_block=1,
        ask_price=WEI_MAX,
        peer=PEER,
    )
    assert await registry.has_registry(access)
    assert await registry.read_enclave(access, address(MINER)) == enclave(network, machine) == expected
    assert await registry.read_enclave(access, address(RIVAL)) is None
    assert await registry.read_is_live(access, SIGNER, machine.code)
    for signer, code in (OTHER_SIGNER, machine.code), (SIGNER, OTHER_CODE.code), (bytes(20), bytes(32)):
        assert not await registry.read_is_live(access, signer, code)
    [log] = receipt["logs"]
    topics = AttestationRegistry.topic("Attested"), address_topic(address(MINER)), machine.code
    assert log["topics"] == [format_data(topic) for topic in topics]
    assert log["data"] == format_data(encode(["address", "uint256"], [SIGNER, expected.until]))
    assert int(receipt["gasUsed"], 16) <= 700_000


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"signer": bytes(20)}, "no signer"),
        ({"signer": OTHER_SIGNER}, "names other keys"),
        ({"seal_key": bytes(32)}, "names other keys"),
        ({"peer": ""}, "no peer id"),
        ({"ask_price": 2**96}, "a price has 96 bits"),
        ({"block_number": 0}, "names another block"),
        ({"block_number": 3}, "not complete yet"),
        ({"block_number": 2**256 - 1}, "not complete yet"),
        ({"quote": b""}, NOT_VALID),
        ({"collateral": b""}, NOT_VALID),
        ({"quote": bytes(8192), "collateral": bytes(24_564)}, NOT_VALID),
        ({"quote": bytes(8192), "collateral": bytes(24_565)}, "too large"),
    ],
)
def test_a_wrong_argument_is_refused(network: Network, change: dict[str, Any], reason: str) -> None:
    assert_refused(network, reason, quoted(network, MINER) | change)


@pytest.mark.parametrize("fault", [{"debug": True}, {"revoked": True}, {"status": "Revoked"}], ids=str)
def test_a_debug_or_revoked_enclave_is_refused(network: Network, fault: dict[str, Any]) -> None:
    assert_refused(network, NOT_VALID, quoted(network, MINER, machine=SimulatedMachine(**fault)))


def test_a_quote_serves_one_miner_on_one_chain(network: Network) -> None:
    assert_refused(network, "names other keys", quoted(network, MINER), RIVAL)
    assert_refused(network, "names other keys", registration(bytes(32), address(MINER), network.engine.head))


def test_a_chain_with_intels_root_refuses_simulated_quotes(network: Network, start: Start) -> None:
    real = start(dataclasses.replace(network.spec, simulated_enclaves=False), market=True)
    assert_refused(real, NOT_VALID, quoted(real, MINER))
    assert real.engine.genesis_hash != network.engine.genesis_hash
    for chain, root in (real, INTEL_ROOT), (network, TEST_ROOT):
        assert chain.ask(ATTESTATION_REGISTRY, "root_hash()", "bytes32") == keccak256(root)


def test_a_quote_is_good_for_256_blocks(market: Market, network: Network) -> None:
    arguments = quoted(network, MINER)
    market.pass_blocks(QUOTE_BLOCKS - 1)
    attest(network, MINER, arguments)
    with pytest.raises(Reverted, match="names a block that is too old"):
        attest(network, MINER, arguments)


def test_before_handover_a_revoked_machine_stays_registered_for_14_days(network: Network) -> None:
    revoked, day = network.engine.head.timestamp, 86_400
    collateral = MACHINE.collateral(revoked, lifetime_seconds=30 * day)
    advance_to(network, revoked + 7 * day - 1)
    attest(network, MINER, quoted(network, MINER) | {"collateral": collateral})
    assert_refused(network, NOT_VALID, quoted(network, MINER) | {"collateral": collateral})
    advance_to(network, revoked + 14 * day - 1)
    assert is_live(network)
    network.extend()
    assert not is_live(network)


def test_from_handover_on_collateral_counts_until_it_expires(start: Start) -> None:
    network = start(with_handover(with_enclaves(market_spec()), 4))
    network.extend()
    month, expiry = 30 * 86_400, GENESIS_SECONDS + 8
    old = {"collateral": MACHINE.collateral(expiry - month, lifetime_seconds=month)}
    assert_refused(network, NOT_VALID, quoted(network, MINER) | old)
    advance_to(network, expiry - 2)
    attest(network, MINER, quoted(network, MINER) | old)
    assert is_live(network)
    assert_refused(network, NOT_VALID, quoted(network, MINER) | old)
    assert not is_live(network)


def test_from_handover_on_collateral_may_have_48_kib(start: Start) -> None:
    network = start(with_handover(with_enclaves(market_spec())))
    network.extend()
    arguments = quoted(network, MINER)
    case = Case(quote=b"", collateral=arguments["collateral"], root=TEST_ROOT, at=0)
    room = 49_152 - len(reissue(case, "tcb_info", extra="").collateral)
    attest(network, MINER, arguments | {"collateral": reissue(case, "tcb_info", extra="x" * room).collateral})
    assert is_live(network)


def test_before_handover_collateral_must_be_fresh(network: Network) -> None:
    now = network.engine.head.timestamp + 1
    arguments = quoted(network, MINER) | {"collateral": MACHINE.collateral(now - FRESH_SECONDS)}
    attest(network, MINER, arguments)
    with pytest.raises(Reverted, match=NOT_VALID):
        attest(network, MINER, arguments)
    assert_refused(network, NOT_VALID, arguments | {"collateral": MACHINE.collateral(now + 100)})


@pytest.mark.parametrize("lifetime", [100, 2 * LIFE_SECONDS])
def test_a_registration_ends_with_its_collateral_or_after_a_week(
    market: Market, network: Network, lifetime: int
) -> None:
    now = network.engine.head.timestamp + 1
    attest(
        network,
        MINER,
        quoted(network, MINER) | {"collateral": MACHINE.collateral(now, lifetime_seconds=lifetime)},
    )
    advance_to(network, now + min(lifetime, LIFE_SECONDS) - 2)
    hire(market)
    assert is_live(network)
    assert_not_for_hire(market)
    assert not is_live(network)
    assert enclave(network).until == network.engine.head.timestamp
    attest(network, MINER)
    assert is_live(network)


def test_collateral_is_refused_from_its_expiry_on(network: Network) -> None:
    collateral = MACHINE.collateral(network.engine.head.timestamp, lifetime_seconds=2)
    assert_refused(network, NOT_VALID, quoted(network, MINER) | {"collateral": collateral})


def test_only_up_to_date_machines_are_live(network: Network) -> None:
    for number, status in enumerate(STATUSES[:6]):
        attest(network, MINER, machine=SimulatedMachine(status=status))
        assert (enclave(network).status, is_live(network)) == (number, status in ACCEPTED_STATUSES)


# ---------------------------------------------------------------- signers


def test_other_code_can_neither_block_nor_take_a_signer(network: Network) -> None:
    attest(network, RIVAL, machine=OTHER_CODE)
    assert not is_live(network)
    attest(network, MINER)
    attest(network, RIVAL, machine=OTHER_CODE)
    retire(network, RIVAL)
    assert is_live(network)
    assert enclave(network).miner == address(MINER)


def test_a_signer_never_passes_to_another_miner(network: Network) -> None:
    attest(network, MINER)
    assert_refused(network, "belongs to another miner", quoted(network, RIVAL), RIVAL)
    retire(network)
    assert_refused(network, "belongs to another miner", quoted(network, RIVAL), RIVAL)


@pytest.mark.parametrize(
    "successor", [{"signer": OTHER_SIGNER}, {"machine": OTHER_CODE}], ids=["signer", "code"]
)
def test_a_replaced_enclave_is_not_live(network: Network, successor: dict[str, Any]) -> None:
    first, second = quoted(network, MINER), quoted(network, MINER, **successor)
    attest(network, MINER, first)
    attest(network, MINER, second)
    assert (is_live(network), enclave(network), is_live(network, **successor)) == (False, None, True)
    assert_refused(network, "not newer", first)


def test_a_retired_enclave_returns_only_with_a_new_quote(market: Market, network: Network) -> None:
    first = quoted(network, MINER)
    attest(network, MINER, first)
    [log] = retire(network)["logs"]
    assert log["topics"][0] == format_data(AttestationRegistry.topic("Retired"))
    assert (is_live(network), enclave(network)) == (False, None)
    assert_not_for_hire(market)
    with pytest.raises(Reverted, match="not registered"):
        retire(network)
    assert_refused(network, "not newer", first)
    attest(network, MINER)
    assert is_live(network)


def test_only_the_latest_quote_can_change_the_price(network: Network) -> None:
    first = quoted(network, MINER)
    attest(network, MINER, first)
    attest(network, MINER, first | {"ask_price": 3})
    assert enclave(network).ask_price == 3
    attest(network, MINER)
    assert_refused(network, "not newer", first)


# ---------------------------------------------------------------- hiring


def test_a_miner_without_a_bond_is_paid_even_after_it_retires(market: Market, network: Network) -> None:
    assert_not_for_hire(market)
    attest(network, MINER)
    with pytest.raises(Reverted, match="asks for more"):
        hire(market, max_price=ASK_PRICE - 1)
    job, batch = hire(market, max_price=ASK_PRICE), made(1)
    retire(network)
    market.commit(job, 0, MINER, batch, 100_000)
    before = network.balance(address(MINER))
    market.approve(job, 0, [batch])
    assert network.balance(address(MINER)) - before == split_price(batch.fuel, ASK_PRICE, 0, FEE).miner > 0
    market.request(calls.close_call(job))
    market.pass_blocks(CLOSE)
    market.request(calls.refund_call(job))
    assert network.balance(JOB_MARKET) == 0


def test_a_miner_without_a_bond_gains_no_credit_vote_or_draw(market: Market, network: Network) -> None:
    miners = network.state().miners
    attest(network, MINER, quoted(network, MINER) | {"ask_price": PRICE - 1})
    network.grow_to_epoch(2)
    job, batch = market.open(named=[MINER, 0], replicas=2, public=True), made(1)
    for _ in range(2):
        market.request(calls.extend_call(job, 1))
    market.commit_approved(job, 0, MINER, batch)
    market.pass_blocks(CHALLENGE)
    with pytest.raises(Reverted, match="only drawn"):
        market.credit(job, 0, [batch])
    with pytest.raises(Reverted, match="nobody can be drawn"):
        market.running(max_price=PRICE - 1)
    assert network.state().miners == miners
    network.register(MINER)
    with pytest.raises(Reverted, match="only drawn"):
        market.credit(job, 0, [batch])


async def test_a_bonded_miner_keeps_its_terms(market: Market, network: Network, access: EngineAccess) -> None:
    attest(network, 0, signer=OTHER_SIGNER)
    attest(network, MINER)
    assignments = await read_assignments(access, market.open(named=[0, MINER]))
    terms: list[Any] = [await registry.read_hiring_terms(access, address(miner)) for miner in (0, MINER)]
    assert [each.price for each in assignments] == [each.ask_price for each in terms] == [PRICE, ASK_PRICE]
    assert (terms[1].peer, terms[1].bond) == (PEER, 0)
    assert await registry.read_unbonded_terms(access, address(0)) is None
    assert await read_eligible_price(access, address(0)) == PRICE
    network.send(0, MINER_REGISTRY, "unbond(uint256)", 1_000)
    assert await read_eligible_price(access, address(0)) is None
    assert_not_for_hire(market, 0)


def test_an_enclave_is_no_way_out_of_jail(market: Market, network: Network) -> None:
    attest(network, 0)
    network.extend(guilty=[address(0)])
    assert_not_for_hire(market, 0)
    network.grow_to_epoch(network.miner(0)["free_epoch"])
    network.send(0, MINER_REGISTRY, "withdraw(address)", address(0))
    assert network.miner(0)["place"] == 0
    retire(network, 0)
    attest(network, 0, signer=OTHER_SIGNER)
    network.extend(slot=network.miner(0)["jailed_until"] * SMALL.epoch_slots - 2)
    assert_not_for_hire(market, 0)
    hire(market, 0)


async def test_a_running_job_crosses_the_fork(start: Start) -> None:
    market = Market(start(with_enclaves(market_spec(), GENESIS_SECONDS + 20), market=True))
    network, access = market.network, EngineAccess(market)
    job, batch = hire(market, 0), made(1)
    market.commit(job, 0, 0, batch, 100_000)
    assert not await registry.has_registry(access)
    assert not await registry.read_is_live(access, SIGNER, MACHINE.code)
    assert await registry.read_enclave(access, address(MINER)) is None
    assert await registry.read_hiring_terms(access, address(MINER)) is None
    assert await registry.read_unbonded_miners(access) == []
    before = await read_job(access, job), await read_assignments(access, job)
    advance_to(network, GENESIS_SECONDS + 19)
    attest(network, MINER)
    assert (await read_job(access, job), await read_assignments(access, job)) == before
    market.approve(job, 0, [batch])
    assert network.balance(JOB_MARKET) == 1_000_000 - batch.fuel * PRICE
    assert hire(market) == job + 1


# ---------------------------------------------------------------- the list


async def test_the_pages_list_each_miner_for_hire_once(
    network: Network, access: EngineAccess, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def page(first: int, number: int) -> list[Any]:
        return registry.decode_offers(
            await access.call(ATTESTATION_REGISTRY, registry.offers_call(first, number))
        )

    begins = network.engine.head.timestamp + 1
    for miner in 4, 5, 0, 6, 7, 4:
        attest(network, miner, signer=bytes([miner + 1]) * 20)
    retire(network, 6)
    listed = [address(4), address(7), address(5)]
    assert await page(0, 256) == listed
    assert await page(1, 3) == [address(7)]
    assert await page(6, 1) == await page(2**256 - 1, 256) == []
    with pytest.raises(Reverted, match="at most 256"):
        network.ask(ATTESTATION_REGISTRY, "offers(uint256,uint256)", "address[]", 0, 257)
    monkeypatch.setattr(registry, "PAGE", 2)
    assert await registry.read_unbonded_miners(access, limit=1) == listed[:1]
    for expired, left in enumerate([3, 3, 2, 2, 2, 1, 0]):
        advance_to(network, begins + LIFE_SECONDS - 1 + expired)
        assert network.ask(ATTESTATION_REGISTRY, "count()", "uint256") == 6 - expired
        assert await registry.read_unbonded_miners(access) == listed[:left]


async def test_a_node_cannot_make_the_list_endless() -> None:
    class Endless:
        calls = 0

        async def call(self, to: bytes, data: bytes) -> bytes:
            self.calls += 1
            return b"\xff" * 32 if data == registry.count_call() else encode(["address[]"], [[SIGNER]])

    node: Any = Endless()
    assert (await registry.read_unbonded_miners(node), node.calls) == ([SIGNER], 33)
    with pytest.raises(UndecodableReturnData):
        registry.decode_offers(encode(["address[]"], [[SIGNER] * 257]))


@pytest.mark.long
@given(st.lists(st.sampled_from([0, 1, 32, 384, 2**40, 2**63, 2**256 - 1]), max_size=16))
def test_any_answer_decodes_or_has_a_named_error(words: list[int]) -> None:
    answer = b"".join(word.to_bytes(32) for word in [32, *words])
    for decode in registry.decode_enclave, registry.decode_offers:
        try:
            found = decode(answer)
        except UndecodableReturnData:
            continue
        assert isinstance(found, registry.RegisteredEnclave | list | None)
