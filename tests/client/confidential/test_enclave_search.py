"""Which offers a requester accepts, on the real contracts, from miners that make up their attestations."""

import json
import time

import msgspec
import pytest

from noria import EnclaveRule, NoEnclave
from noria.attestation.identities import SIMULATED_CODE
from noria.attestation.simulator import SimulatedMachine
from noria.market.enclaves.verifier import EnclaveVerifier
from noria.market.messages import AskEnclave, Attest, EnclaveOffer
from noria.market.requester.confidential import enclave_search
from noria.market.requester.lifecycle.warnings import NetworkTrouble
from noria.network.errors import RequestRefused
from noria.work.runtimes import SCIENCE, pinned
from tests.cli.command import noria_here
from tests.client.enclave_world import SIMULATED, UNBONDED, WAIT_SECONDS, Tap, confidential, enclave_world
from tests.contracts.market import PRICE, REQUESTER
from tests.contracts.network import address
from tests.enclave.enclaves import until
from tests.releases import OLD_AGENT, UPDATE_THERE

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::noria.SimulatedEnclaves"),
]
DAY = 86_400


@pytest.fixture(scope="module")
def chain(tmp_path_factory):
    with enclave_world(tmp_path_factory.mktemp("offers"), ()) as world:
        yield world


@pytest.fixture
def world(chain, monkeypatch, tmp_path):
    monkeypatch.setattr(enclave_search, "STARTING_SECONDS", 0)
    return chain.install(monkeypatch, tmp_path)


def offer(world, answers):
    """Let each miner answer with an attestation or a refusal. The others have no enclave."""

    async def host(number, request):
        answer = answers.get(number, "no-enclave: this miner runs no enclave")
        if isinstance(request, AskEnclave):
            answer = EnclaveOffer([pinned("python").program_id])
        if isinstance(answer, str):
            raise RequestRefused(answer)
        return answer

    world.host = host


def refusal(world, **options):
    """Return the error of a job, which must have sent nothing but requests for attestations."""
    with confidential(**options) as executor, pytest.raises(NoEnclave) as error:
        executor.submit(len, "secret").result(WAIT_SECONDS)
    assert all(isinstance(request, Attest | AskEnclave) for _, request in world.requests)
    assert world.run(world.access.nonce(address(REQUESTER))) == 0
    return str(error.value)


def choose(world, rule=SIMULATED, warn=print, **options):
    search = enclave_search.EnclaveSearch(EnclaveVerifier(world.access), Tap(world), warn)
    chosen = world.run(search.choose(rule, **{"miners": 16, "replicas": 1, "max_price": 100} | options))
    return {number for number in range(10) if address(number) in chosen}


@pytest.mark.long
@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"debug": True}, "debug"),
        ({"revoked": True}, "revoked"),
        ({"status": "Revoked"}, "revoked"),
        ({"status": "OutOfDate"}, "1 is out of date"),
        ({"status": "ConfigurationNeeded"}, "1 has another status"),
        ({"measurement": bytes(32)}, "1 runs other code"),
        ({"issued": int(time.time()) - 2 * DAY, "lifetime": DAY}, "expired"),
        ({"named": {"miner": address(1)}}, "names other keys"),
        ({"named": {"genesis_root": bytes(32)}}, "names other keys"),
        ({"named": {"seal_key": bytes(32)}}, "names other keys"),
        ({"named": {"signer": bytes(20)}}, "names other keys"),
        ({"named": {"block_hash": bytes(32)}}, "not on the chain"),
        ({"endorser": 1}, "account has not signed"),
    ],
)
def test_a_bad_quote_gets_no_key_and_no_money(world, changes, reason):
    """Attack: a node or miner offers a false enclave.

    The requester verifies each quote with its own root and clock, and requires the signature of the miner's
    account.
    """
    offer(world, {0: world.attestation(0, **changes)})
    assert reason in refusal(world)


@pytest.mark.long
def test_altered_and_old_attestations_are_refused(world):
    good, altered = world.attestation(0), msgspec.structs.replace
    for attestation, reason in [
        (altered(good, quote=good.quote[:-9]), "invalid quote"),
        (altered(good, collateral=good.collateral.replace(b"OutOfDate", b"UpToDate ")), "invalid quote"),
        (altered(good, kind=1), "another kind"),
        (altered(good, signature=bytes(65)), "has not signed"),
        (altered(good, block_number=10**9), "node does not have"),
        (world.attestation(0, block=world.access.block_now(1)), "too old"),
    ]:
        offer(world, {0: attestation})
        assert reason in refusal(world)


def test_a_chain_of_simulated_enclaves_cannot_satisfy_a_real_rule(world):
    offer(world, {number: world.attestation(number) for number in range(5)})
    assert "5 are simulated" in refusal(world, confidential=EnclaveRule(anybody=True, codes=[SIMULATED_CODE]))


def test_the_error_counts_the_reasons(world):
    outdated = {number: world.attestation(number, status="OutOfDate") for number in (0, 1)}
    offer(world, outdated | {2: world.attestation(2, measurement=bytes(32)), 4: world.attestation(4)})
    assert refusal(world, max_price=PRICE).startswith(
        "4 miners offer enclaves: 1 runs other code, 2 are out of date, 1 is too expensive; of the others, "
        "1 has no enclave"
    )
    offer(world, {})
    assert refusal(world).startswith("no miner offers an enclave: 5 have no enclave. Start one")
    assert "1 cannot be hired" in refusal(world, miners=[address(9)])


def test_the_cheapest_acceptable_miners_are_chosen(world):
    offer(world, {number: world.attestation(number) for number in range(5)})
    assert choose(world) == {0, 1, 2, 3, UNBONDED}
    assert choose(world, miners=4) == {0, 1, 2, 3}
    assert choose(world, miners=4, banned=[address(1)]) == {0, 2, 3, UNBONDED}
    assert choose(
        world, EnclaveRule(simulated=True, platforms=[SimulatedMachine(seed=address(2)).platform])
    ) == {2}
    listed = EnclaveRule(simulated=True, miners=[address(1), address(2)])
    assert choose(world, listed) == {1, 2}
    assert choose(world, listed, named=[address(2), address(3)]) == {2}


def test_replicas_need_different_machines(world):
    offer(world, {number: world.attestation(number, seed=b"one") for number in (0, 1)})
    assert choose(world) == {0, 1}
    assert "1 shares a machine with another" in refusal(world, replicas=2)


def test_the_search_waits_for_a_starting_enclave(world, monkeypatch):
    monkeypatch.setattr(enclave_search, "STARTING_SECONDS", 10**6)
    monkeypatch.setattr(enclave_search, "RETRY_SECONDS", 0.01)
    offer(world, {0: "busy: starting"})
    assert choose(world, warn=lambda _: offer(world, {0: world.attestation(0)})) == {0}

    offer(world, {0: "busy: starting"})
    with pytest.warns(NetworkTrouble, match="waiting for the enclave") as warned, confidential() as executor:  # noqa: PT031
        future = executor.submit(len, "secret")
        world.run(until(lambda: any(each.category is NetworkTrouble for each in warned)))
        assert future.cancel()
    assert executor.job.state == "new"


def test_the_list_shows_offers_and_the_verdict_of_a_rule(world, capsys, tmp_path):
    outdated = world.attestation(0, status="OutOfDate")
    offer(world, {0: outdated, 1: "busy: \x1b[2J", UNBONDED: world.attestation(UNBONDED)})
    shown = noria_here(capsys, "enclave", "list").stdout
    assert shown.count("simulated: nothing is secret here") == 2
    assert SimulatedMachine(seed=address(0)).platform.hex() in shown
    assert "\x1b" not in shown
    (tmp_path / "rule.toml").write_text("simulated = true")
    answer = json.loads(
        noria_here(capsys, "enclave", "list", "--rule", tmp_path / "rule.toml", "--json").stdout
    )
    assert [(row["bonded"], row["accepted"]) for row in answer["miners"]] == [(True, False)] * 2 + [
        (False, True)
    ]
    assert answer["without_enclave"] == 2


def test_an_enclave_without_the_runtime_is_not_chosen(world):
    offer(world, {1: world.attestation(1)})
    with pytest.raises(NoEnclave, match=r"1 lacks the runtime.*no python-science.*--science"):
        choose(world, program=pinned(SCIENCE).program_id)


def test_the_enclave_of_an_old_miner_is_named_and_not_hired(world, monkeypatch):
    monkeypatch.setattr(Tap, "agent", OLD_AGENT)
    offer(world, {})
    message = refusal(world)
    assert "5 run another release" in message
    assert UPDATE_THERE in message
