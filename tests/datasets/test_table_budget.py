"""The budget of tables, through the real service, contract, counting and noise."""

import asyncio
import json
import threading
from contextlib import asynccontextmanager, closing
from dataclasses import replace

import pytest
from msgspec.structs import astuple

from noria.bindings.access import ChainAccessError
from noria.datasets.envelopes import seal_reply
from noria.datasets.hub import calls, views
from noria.datasets.owner.database import Approval
from noria.datasets.owner.private_folder import PrivateFolder, create_folder
from noria.datasets.scripts import script_hash
from noria.datasets.tabulation import answering, audit
from noria.datasets.tabulation.budget import spent_questions
from noria.datasets.tabulation.offering import read_spending
from tests.datasets.chain import ASKER, DAY, OWNER, PRICE, STRANGER, data_chain
from tests.datasets.clinics import Clinic
from tests.datasets.hospital import SCRIPT, Hospital

pytestmark = pytest.mark.slow

RULES = """name = "cardio"
price = "5 NOR"
result_bytes = 512
review = true
person = "id"
[tables]
file = "patients.csv"
budget = 2
questions = {}
"""
RECORDS = "id,age\n" + "".join(f"p{n},{20 + n % 60}\n" for n in range(600))
SAMPLE = {"patients.csv": b"id,age\nx1,31\nx2,77\n"}


def ages(number: int) -> dict:
    """Each has 20 cells, so two draws of its noise are equal less than once in 10^11."""
    return {"by": {"age": [*range(20, 77, 3), 80 + number]}}


@asynccontextmanager
async def open_clinic(path, questions=4):
    async with data_chain(path / "node", automine=False) as chain:
        (path / "patients.csv").write_text(RECORDS)
        (path / "rules.toml").write_text(RULES.format(questions))
        files = path / "patients.csv", SAMPLE, path / "rules.toml"
        folder = create_folder(path / "private", *files, chain.access.genesis_root, OWNER.address)
        clinic = Clinic(chain, folder)
        listing = folder.listing()
        await clinic.transact(OWNER, calls.publish_call(listing.data_hash, listing.key, PRICE, listing.note))
        with closing(clinic.database):
            try:
                yield clinic
            finally:
                clinic.kill()


@pytest.fixture
async def clinic(tmp_path):
    """It has two questions."""
    async with open_clinic(tmp_path, 2) as clinic:
        clinic.allow()
        yield clinic


def is_answer(text: bytes) -> bool:
    return text.startswith(b"[")


def prune(monkeypatch, below: int) -> None:
    async def read_question(access, request):
        if request.asked_block < below:
            raise ChainAccessError("pruned")
        return await views.read_question(access, request)

    monkeypatch.setattr(audit, "read_question", read_question)
    monkeypatch.setattr("noria.datasets.owner.service.read_question", read_question)


async def test_tables_skip_review_repeat_their_answer_and_end_with_the_budget(clinic):
    """Attack: researchers average away a table's noise, or strangers use up its budget.

    Only named accounts ask. A question keeps its first answer, and nothing frees its row.
    """
    clinic.allow(ASKER, STRANGER)
    first = await clinic.get(ages(0))
    assert all(abs(count - 30) < 25 for count in json.loads(first)[:18])
    clinic.database.tighten(clinic.folder.rules, True, 10)
    assert is_answer(await clinic.get(ages(1)))
    before = await clinic.access.balance(STRANGER.address)
    assert b"budget for tables is used up" in await clinic.get(ages(2), STRANGER)
    assert before - await clinic.access.balance(STRANGER.address) < PRICE // 100
    clinic.kill()
    respelled = {"by": {"age": [float(each) for each in ages(0)["by"]["age"]]}, "mean": {}}
    assert await clinic.get(respelled, STRANGER) == first
    assert (clinic.spent, clinic.runs) == (2, [])


def test_a_reader_who_knows_all_records_cannot_compute_their_public_hash(tmp_path):
    """Attack: a reader tests guessed records against the public hash.

    The hash includes 32 secret random bytes.
    """
    (tmp_path / "patients.csv").write_text(RECORDS)
    (tmp_path / "rules.toml").write_text(RULES.format(2))
    files = tmp_path / "patients.csv", SAMPLE, tmp_path / "rules.toml"
    ours, theirs = (create_folder(tmp_path / name, *files, bytes(32), OWNER.address) for name in "ab")
    assert ours.listing().data_hash != theirs.listing().data_hash
    assert ours.salt not in b"".join(each for each in astuple(ours.listing()) if isinstance(each, bytes))


@pytest.mark.long
async def test_bad_questions_and_unapproved_accounts_spend_nothing_and_read_no_record(clinic):
    clinic.allow(runs=1)
    (clinic.folder.path / "data" / "patients.csv").unlink()
    for arguments, reason in [
        ({"mean": {"age": [1, 1]}}, b"must rise"),
        ({"mean": {"age": [0, 10**400]}}, b"must be numbers"),
        ({"mean": {"age": [0, "1e400"]}}, b"must be numbers"),
        ({"by": {"age": list(range(33))}}, b"more than the 32 cells"),
        ({"by": {"weight": [1, 2]}}, b"has no column"),
        ({}, b"is empty"),
    ]:
        assert reason in await clinic.get(arguments)
    request = await clinic.table(ages(0), STRANGER)
    await clinic.work()
    assert (await clinic.state(request), clinic.entry(request).state) == ("open", "ignored")
    assert (clinic.spent, clinic.database.approvals()[0].used) == (0, 0)


@pytest.mark.long
async def test_an_approval_limits_its_accounts_and_a_revocation_frees_nothing(clinic):
    clinic.allow(runs=1)
    first = await clinic.get(ages(0))
    assert b"runs of the approval are used up" in await clinic.get(ages(1))
    assert await clinic.get(ages(0)) == first
    clinic.database.revoke(ASKER.address, None)
    assert b"has revoked" in await clinic.get(ages(0))
    assert clinic.spent == 1


@pytest.mark.long
async def test_a_script_cannot_pass_for_a_table_nor_a_table_for_a_script(clinic):
    choices = {name: [value] for name, value in ages(0).items()}
    clinic.database.approve(
        Approval(script_hash(SCRIPT), "tables", SCRIPT, choices, 1, None, (STRANGER.address,))
    )
    assert b"not approved tables" in await clinic.get(ages(0), STRANGER)
    request = await clinic.table(ages(0), script=script_hash(SCRIPT))
    await clinic.finish(request)
    assert b"not approved this script" in (await clinic.reply(request)).text
    assert (clinic.spent, clinic.runs) == (0, [])


@pytest.mark.long
async def test_after_a_kill_at_any_step_a_question_has_one_answer_and_one_row(tmp_path, monkeypatch):
    async with open_clinic(tmp_path, 200) as clinic:
        clinic.allow()
        sealed = []

        def mortal(function):
            def call(*arguments):
                clinic.burn()
                result = function(*arguments)
                clinic.burn()
                return result

            return call

        def seal(reply, *arguments):
            sealed.append(reply.text)
            return seal_reply(reply, *arguments)

        monkeypatch.setattr("noria.datasets.owner.service.seal_reply", seal)
        for name in ("spend", "store", "note_reply"):
            monkeypatch.setattr(answering.TableBudget, name, mortal(getattr(answering.TableBudget, name)))
        for step in range(200):
            # A fresh service reads every earlier request, so the fuse is lit after its first audit.
            await clinic.step(2, mine=True)
            request = await clinic.table(ages(step))
            sealed.clear()
            clinic.fuse = step
            await clinic.finish(request)
            survived, clinic.fuse = clinic.fuse is not None, None
            rows = spent_questions(clinic.database)
            assert len(rows) == step + 1
            assert {*sealed} == {rows[-1].answer} == {(await clinic.reply(request)).text}
            if survived:
                break
        assert survived
        assert step > 30


@pytest.mark.long
async def test_after_four_answers_and_the_restoration_of_an_empty_log_a_fifth_is_refused(tmp_path):
    """Attack: a researcher asks again after the owner restores a backup.

    Answers on the chain count against the budget, and so does what the node cannot show.
    """
    async with open_clinic(tmp_path) as clinic:
        empty = clinic.back_up()
        clinic.allow()
        clinic.chain.finality_lag = 2
        for number in range(4):
            assert is_answer(await clinic.get(ages(number)))
        clinic.restore(empty)
        await clinic.step()
        assert (clinic.spent, clinic.lines[-1].count("finality")) == (4, 1)
        clinic.allow()
        assert b"budget for tables is used up" in await clinic.get(ages(4))
        assert b"has lost that answer" in await clinic.get(ages(0))
        assert clinic.spent == 4


@pytest.mark.long
async def test_a_repetition_that_a_backup_forgot_costs_nothing(clinic):
    first = await clinic.get(ages(0))
    backup = clinic.back_up()
    await clinic.get(ages(0))
    clinic.restore(backup)
    assert await clinic.get(ages(0)) == first
    assert clinic.spent == 1


@pytest.mark.long
async def test_a_backup_of_an_open_question_waits_for_the_answer_in_the_mempool(clinic):
    request = await clinic.table(ages(0))
    backup = clinic.back_up()
    await clinic.step(3)
    assert len({raw for _, raw in clinic.sent}) == 1
    clinic.restore(backup)
    await clinic.step(3)
    await clinic.finish(request)
    assert b"has lost that answer" in await clinic.get(ages(0))
    assert (clinic.spent, len({raw for _, raw in clinic.sent})) == (1, 2)


@pytest.mark.long
async def test_a_second_copy_that_fills_the_budget_stops_an_answer_that_is_already_drawn(clinic):
    await clinic.get(ages(0))
    other = clinic.back_up()
    clinic.allow(STRANGER)
    drawn = await clinic.table(ages(1), STRANGER)
    await clinic.step()
    assert spent_questions(clinic.database)[1].answer
    ours = clinic.back_up()
    service, own = clinic.service, clinic._own
    clinic.service = clinic._own = None
    clinic.restore(other)
    assert is_answer(await clinic.get(ages(2)))
    clinic.restore(ours)
    clinic.service, clinic._own = service, own
    await clinic.finish(drawn)
    assert b"budget for tables is used up" in (await clinic.reply(drawn)).text
    assert is_answer(await clinic.get(ages(0)))


@pytest.mark.long
async def test_an_answer_of_unknown_kind_counts_until_a_node_shows_a_script(clinic, monkeypatch):
    backup = clinic.back_up()
    await clinic.get(ages(0))
    clinic.approve()
    script = await clinic.ask()
    await clinic.work(3)
    clinic.database.review(clinic.entry(script).outcome, "released")
    await clinic.finish(script)
    clinic.restore(backup)
    with monkeypatch.context() as patch:
        prune(patch, clinic.chain.chain.head.number)
        assert b"budget for tables is used up" in await clinic.get(ages(1))
        assert read_spending(clinic.database, clinic.folder.rules).unreadable == 2
    assert is_answer(await clinic.get(ages(1)))
    assert b"used up" in await clinic.get(ages(2))


@pytest.mark.long
@pytest.mark.parametrize("fault", ["no set", "no request", "fewer requests", "old head"])
async def test_a_node_that_lags_or_answers_empty_frees_no_budget(clinic, monkeypatch, fault):
    async def nothing(*_):
        return None

    async def fewer(access, set):
        return replace(await views.read_set(access, set), requests=0)

    backup = clinic.back_up()
    await clinic.get(ages(0))
    await clinic.get(ages(1))
    clinic.restore(backup)
    request = await clinic.table(ages(2))
    clinic.chain.finality_lag = 1
    await clinic.chain.mine()
    clinic.sent.clear()
    with monkeypatch.context() as patch:
        if fault == "old head":
            clinic.chain.wait_until(clinic.chain.now() + answering.HEAD_SECONDS_MAX + 1)
        else:
            name = "read_numbered" if fault == "no request" else "read_set"
            patch.setattr(audit, name, fewer if fault == "fewer requests" else nothing)
        await clinic.step(4)
        assert not clinic.sent
        assert any(line.startswith("request 3: waiting for the chain: the node") for line in clinic.lines)
    await clinic.chain.advance(10)
    await clinic.finish(request)
    assert await clinic.state(request) == "refused"


@pytest.mark.long
async def test_an_answer_that_expires_or_is_reorganised_keeps_its_row(clinic):
    clinic.chain.finality_lag = 2
    request = await clinic.table(ages(0))
    await clinic.finish(request)
    first = (await clinic.reply(request)).text
    clinic.kill()
    await clinic.reorganise(1)
    await clinic.chain.advance(DAY + 10)
    await clinic.transact(ASKER, calls.expire_call(request.id))
    await clinic.work()
    assert (await clinic.state(request), clinic.spent) == ("expired", 1)
    assert await clinic.get(ages(0)) == first


@pytest.mark.long
@pytest.mark.parametrize("edit", ["rules.toml", "sample/patients.csv", "data/patients.csv"])
async def test_an_edited_folder_makes_no_table(clinic, edit):
    path = clinic.folder.path / edit
    old = path.read_text()
    path.write_text(RULES.format(3) if edit == "rules.toml" else old + "p1,21\n")
    clinic.folder = PrivateFolder.open(clinic.folder.path)
    request = await clinic.table(ages(0))
    await clinic.work()
    assert (clinic.sent, "changed" in clinic.entry(request).log) == ([], True)
    path.write_text(old)
    clinic.folder = PrivateFolder.open(clinic.folder.path)
    clinic.kill()
    await clinic.finish(request)
    assert (await clinic.state(request), clinic.spent) == ("answered", 1)


@pytest.mark.long
async def test_failures_refuse_nothing_and_cannot_probe_the_records_beyond_the_budget(clinic, monkeypatch):
    """Attack: a researcher probes the records through failures of a table.

    A question is spent before a record is read.
    """
    counted = []

    def fail(question, *_):
        counted.append(question.text)
        raise MemoryError("p17")

    monkeypatch.setattr(answering, "exact_integers", fail)
    requests = [await clinic.table(ages(number)) for number in range(3)]
    for _ in range(5):
        await clinic.work(4)
        await clinic.chain.advance(answering.MACHINE_RETRY_SECONDS)
    assert [await clinic.state(each) for each in requests] == ["open", "open", "refused"]
    assert len(set(counted)) == 2 < len(counted) / 3
    assert "p17" in clinic.entry(requests[0]).log
    assert not any("p17" in line for line in clinic.lines)


@pytest.mark.long
async def test_open_requests_are_read_again_only_after_a_foreign_transaction(clinic, monkeypatch):
    """Attack: strangers leave many open requests to delay tables.

    Each reply takes one nonce of the owner, so the budget's audit ends when it has found them all. Some
    events, such as a start, still read every request.
    """
    numbers = []

    async def read_numbered(access, set, number):
        numbers.append(number)
        return await views.read_numbered(access, set, number)

    monkeypatch.setattr(audit, "read_numbered", read_numbered)
    requests = [await clinic.table(ages(number), STRANGER) for number in range(5)]
    assert is_answer(await clinic.get(ages(0)))
    assert numbers == [1, 2, 3, 4, 5, 6]
    numbers.clear()
    await clinic.table(ages(0), STRANGER)
    assert not is_answer(await clinic.get({}))
    assert is_answer(await clinic.get(ages(0)))
    assert numbers == [6, 8]

    # Another copy answers a request that this log ignores, and this log's own reply must not hide that.
    await clinic.transact(OWNER, calls.answer_call(requests[1].id, b"another copy's answer"))
    assert b"budget for tables is used up" in await clinic.get(ages(2))


@pytest.mark.long
async def test_the_service_goes_on_while_it_counts(clinic, monkeypatch):
    began, may_end = threading.Event(), threading.Event()

    def count(question, *_):
        began.set()
        may_end.wait(60)
        return [0] * question.length

    monkeypatch.setattr(answering, "exact_integers", count)
    await clinic.step()
    slow = await clinic.table(ages(0))
    await Hospital.step(clinic)
    assert await asyncio.to_thread(began.wait, 60)
    bad = await clinic.table({})
    await Hospital.step(clinic, mine=True)
    assert (await clinic.state(slow), await clinic.state(bad)) == ("open", "refused")
    may_end.set()
    await clinic.finish(slow)
