"""Attempts to frame honest miners, to block payments, and to confuse the bindings."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.bindings.access import ChainAccessError, EventLog
from noria.bindings.court import calls, events, views
from noria.bindings.views import read_view
from noria.execution import contract
from noria.execution.system_contracts import COURT
from noria.primitives.types import NOR
from noria.work.files.manifest import EMPTY_FOLDER, folder_program
from noria.work.units.sealing import JobKey
from tests.contracts.court import BOND, FALSE, FUEL_LIMIT, TRUE, court_spec, refused
from tests.contracts.hostile import HOSTILE, forward, reply, with_hostile
from tests.contracts.market import PINNED, REQUESTER
from tests.contracts.network import address


@pytest.mark.parametrize("parts", [0, 1, 15])
def test_no_jury_runs_an_input_that_an_enclave_would_decrypt(court, parts):
    sealed = b"".join(JobKey(bytes(32)).seal_unit([b"secret" * 100 * i for i in range(parts)], FUEL_LIMIT))
    with refused("is sealed"):
        court.ask(sealed)
    for similar in sealed + b"\0", sealed[:-1], b"\xff" * 20 + sealed, bytes(40):
        assert court.case(court.ask(similar))


def test_no_jury_runs_a_unit_with_a_folder(court):
    """Attack: a requester frames a miner with a folder, or a block publishes its unit.

    The unit has a derived program id, which no chain pins. Its receipt has weight 0.
    """
    derived = folder_program(PINNED, EMPTY_FOLDER.id)
    with refused("not pinned"):
        court.ask(program=derived)
    court.market.publish(0, derived)
    with refused("not pinned"):
        court.ask(program=derived)


CASES_AT_ONCE = 8
"""A case alone waits for 60 empty blocks. This many overlap, and each transaction still meets its phase."""


def decide_together(court, numbers):
    """Run overlapping cases in which one juror answers falsely, and return their units."""
    juries = {court.ask(b"%d" % number): {} for number in numbers}
    for unit, answers in juries.items():
        answers |= {juror: FALSE if juror == 3 else TRUE for juror in court.draw(unit)}
        for juror, answer in answers.items():
            court.seal(unit, juror, answer)
    for unit, answers in juries.items():
        court.grow_to(court.case(unit).last_seal_block)
        for juror, answer in answers.items():
            court.reveal(unit, juror, answer)
    return list(juries)


@pytest.mark.long
@pytest.mark.parametrize(
    "cases", [8, pytest.param(1_000, marks=[pytest.mark.soak, pytest.mark.timeout(1800)])]
)
def test_false_cases_cost_only_the_asker(court, cases):
    """Attack: a requester takes an honest receipt to court.

    A false case costs its asker. The court refuses sealed inputs and jobs from before its rules. Shortened
    receipts are exact.
    """
    job = court.hire(0, NOR)
    before = [court.network.balance(address(each)) for each in (0, REQUESTER)]
    for first in range(1, cases + 1, CASES_AT_ONCE):
        numbers = range(first, first + CASES_AT_ONCE)
        for unit in decide_together(court, numbers):
            court.grow_to(court.case(unit).last_reveal_block + 1)
            with refused("is correct"):
                court.convict(job, 0, unit, TRUE)
        court.send(0, calls.claim_call(numbers))
    assert court.read(views.read_case_count) == cases
    assert court.network.miner(0)["bond"] == BOND
    assert court.network.balance(address(0)) > before[0]
    assert court.network.balance(address(REQUESTER)) < before[1] - cases * NOR // 4


@pytest.mark.parametrize("court", [lambda: with_hostile(court_spec())], indirect=True)
def test_an_asker_that_refuses_money_blocks_nothing_and_cannot_claim_twice(court):
    job = court.hire(0, NOR)
    reply(court.market, refuse=True)
    forward(court.market, COURT, calls.ask_call(PINNED, FUEL_LIMIT, b"input"), 5 * NOR)
    case = court.read(views.read_case, 1)
    assert court.read(views.read_input, case) == b"input"
    court.vote(case.unit_id, dict.fromkeys(court.draw(case.unit_id), TRUE))
    assert court.convict(job, 0, case.unit_id).refund == NOR
    owed = court.read(read_view, contract.Court, "owed", HOSTILE)
    assert owed + court.read(read_view, contract.MinerRegistry, "owed", HOSTILE) == 5 * NOR
    for other in b"a", b"b", b"c":
        court.ask(other)
    reply(court.market, to=COURT, data=calls.claim_call([]))
    forward(court.market, COURT, calls.claim_call([]))
    assert court.network.balance(HOSTILE) == owed


WORDS = st.lists(st.sampled_from([0, 1, 6, 32, 2**40, 2**255]).map(lambda n: n.to_bytes(32)), max_size=20)


@pytest.mark.long
@given(WORDS.map(b"".join) | st.binary())
def test_any_answer_of_a_node_decodes_or_has_a_named_error(returned):
    async def call(*_):
        return returned

    for view, argument in (views.read_case, 1), (views.read_answers, 1), (views.read_result, bytes(32)):
        with pytest.raises((StopIteration, ChainAccessError)):
            view(SimpleNamespace(call=call, chain_id=1), argument).send(None)
    for topic in events.ASKED_TOPIC, events.REVEALED_TOPIC, events.CONVICTED_TOPIC:
        fields = (topic, *[bytes(32)] * 3), returned, 1, bytes(32)
        assert isinstance(events.decode_event(EventLog(COURT, *fields)), events.CourtEvent | None)
        assert events.decode_event(EventLog(HOSTILE, *fields)) is None
