"""What the manual promises of lingering jobs and of guards."""

from collections import Counter
from contextlib import closing

from noria.account.jobs.charges import with_chain
from noria.account.jobs.store import job_values, view_of
from noria.bindings.market.job_on_chain import read_job_on_chain
from noria.bindings.market.values import Job, JobState
from noria.bindings.market.views import read_assignments
from noria.client.job.guard import GRACE_SECONDS, RETRY_SECONDS
from noria.market.requester.errors import OPENING_MAY_COME, BudgetSpent
from noria.market.requester.job import JobRunner
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal, StoredJob
from noria.market.requester.lifecycle.ending import ACTIVE_STATES
from noria.market.requester.status import LINGERING
from noria.native.job.runner import NativeJob
from noria.primitives.keys import PrivateKey
from tests.hosting.chain import PRICE
from tests.simulation.jobs import invariants as accounts
from tests.simulation.jobs.calls import OUTPUTS
from tests.simulation.jobs.laptop import WALLET
from tests.simulation.kernel.processes import current
from tests.simulation.kernel.trace import now
from tests.simulation.lingering.desk import COST, Desk, Turn

PROGRAM_SECONDS = 200
"""The time for all programs in calm weather."""
CLOSING_SECONDS = 3
"""A guard reads its row twice a second, and its transaction needs a block."""
ONE_USER = "a job has one user at a time"
TRUE_WORDS = "what a script says of its job is true"


def watch(desk: Desk) -> None:
    """Check each adoption and each closing as it happens."""
    kind = NativeJob if desk.is_native else JobRunner
    run = kind.run
    close = JobContract.close

    async def run_and_check(runner: JobRunner | NativeJob) -> None:
        turn = next(each for each in reversed(desk.turns) if each.program.process is current())
        turn.runner = runner
        # A killed script has not parked its job, so nobody may continue from its totals.
        others = [each for each in _turns_of(desk, turn.key) if each is not turn and _is_using(each)]
        desk.world.require(not others, ONE_USER, [each.program.process.name for each in others])
        await run(runner)

    async def close_and_check(contract: JobContract, number: int, session_key: bytes):
        for turn in _turns_of(desk, session_key):
            process = turn.program.process
            is_busy = not (process.is_dead or turn.runner.lifecycle.ended.is_set())
            desk.world.require(
                process is current() or not is_busy, ONE_USER, f"it closes {process.name}'s job"
            )
            _check_early_closing(desk, turn)
        return await close(contract, number, session_key)

    kind.run = run_and_check
    JobContract.close = close_and_check


def _turns_of(desk: Desk, key: bytes) -> list[Turn]:
    return [each for each in desk.turns if each.key == key]


def _is_using(turn: Turn) -> bool:
    return turn.runner.lifecycle.state != "parked"


def _check_early_closing(desk: Desk, turn: Turn) -> None:
    """Left alone, a guard keeps a job for as long as the last script has said."""
    is_guard = any(each.process is current() and each.client is turn.program.process for each in desk.guards)
    is_last = all(each.ended <= turn.ended and each.view for each in _turns_of(desk, turn.key))
    is_undisturbed = not (desk.faults or desk.closers or any(each.wants_close for each in desk.rows()))
    if is_guard and is_last and is_undisturbed and turn.view.state == LINGERING:
        late = now() - turn.ended - turn.view.linger_seconds
        desk.world.require(-0.1 < late < CLOSING_SECONDS, TRUE_WORDS, f"the guard is {late:.1f} s late")


def check_last_words(desk: Desk, turn: Turn) -> None:
    """Compare an executor's last ``stats()`` with its own calls, and with the job's earlier scripts."""
    view = turn.view
    require = desk.world.require
    require(int(view.spent) <= turn.budget, "spending stays within the budget", view.spent)
    require(int(view.budget) == turn.budget, TRUE_WORDS, f"its budget is {view.budget}")
    require(view.done == len(turn.results), TRUE_WORDS, f"{view.done} calls are done")
    if turn.runner is None:
        return
    require((view.state == LINGERING) == (not _is_using(turn)), TRUE_WORDS, view.state)
    # After a reorganisation, the receipts of a vanished assignment cost nothing.
    if not _has_reorganised(desk):
        signed = PRICE * sum(
            each.fuel for each in desk.receipts.values() if OUTPUTS[each.output_id] in turn.numbers
        )
        least = COST * len(turn.results)
        require(least <= int(view.spent) <= signed, TRUE_WORDS, f"it has spent {view.spent} of {signed}")
        earlier = [
            each
            for each in _turns_of(desk, turn.key)
            if each is not turn and each.runner.row < turn.runner.row
        ]
        wei = sum(each.runner.lifecycle.budget.spent for each in earlier)
        require(
            int(view.spent_earlier) == wei,
            TRUE_WORDS,
            f"earlier scripts spent {wei}, not {view.spent_earlier}",
        )


def _has_reorganised(desk: Desk) -> bool:
    return any(kind == "reorganisation" for _, kind in desk.troubles)


def check_cancelled(desk: Desk, stored: StoredJob, words: str) -> None:
    """The job is closed, and refunded if ``noria job cancel`` says so. Only its sentence tells."""
    is_refunded = "the rest is paid back" in words and "after block" not in words
    states = [JobState.ENDED] if is_refunded else [JobState.ENDED, JobState.CLOSING]

    async def check() -> None:
        job = await _job_with(desk, PrivateKey(stored.session_key).address)
        desk.world.require(job is None or job.state in states, "what cancel says is true", words)

    if not (_has_reorganised(desk) or OPENING_MAY_COME in words or "could not be ended" in words):
        desk.chain.process.serve(check())


async def _jobs(desk: Desk) -> list[Job]:
    return [each.job for each in await accounts.own_jobs(desk)]


async def _job_with(desk: Desk, key: bytes) -> Job | None:
    return next((job for job in await _jobs(desk) if job.session_key == key), None)


async def check_guards(desk: Desk) -> None:
    """Every guard ends, and has closed its job by then."""
    lingers = [each.program.step.linger for each in desk.turns]
    seconds = max([GRACE_SECONDS, *lingers]) + 6 * RETRY_SECONDS
    has_ended = await desk.world.until(lambda: all(each.process.is_dead for each in desk.guards), seconds, 1)
    desk.world.require(has_ended, "every guard ends")
    for job in await _jobs(desk):
        turns = _turns_of(desk, job.session_key)
        last = max(turns, key=lambda each: each.runner.row)
        # A script that could not close its job says so, and leaves it to the next one.
        is_given_up = last.has_shut_down and _is_using(last)
        is_excused = last.program.process in desk.unguarded or (is_given_up and desk.faults)
        # A guard believes a closed row. If a reorganisation reverts the ending, the next job repeats it.
        row = next(each for each in desk.rows() if each.id == last.runner.row)
        is_excused = is_excused or (row.state == "closed" and _has_reorganised(desk))
        desk.world.require(job.state not in ACTIVE_STATES or is_excused, "a guard closes its job", job.number)


def check_errors(desk: Desk) -> None:
    """Without a fault or a command, only its budget fails a script's call."""
    if not (desk.faults or desk.closers):
        errors = [
            error for each in desk.programs for error in each.errors if not isinstance(error, BudgetSpent)
        ]
        desk.world.require(not errors, "in calm weather only the budget fails a call", errors)


async def audit(desk: Desk) -> None:
    """Compare the chain's accounts with the receipts, the scripts' budgets, the journal and the wallet."""
    access = desk.chain.direct.access
    require = desk.world.require
    with closing(JobJournal()) as journal:
        bans = journal.bans(access.genesis_root)
    require(not bans, "no honest miner is banned", [each.reason for each in bans.values()])
    charges = Counter()
    for job in await _jobs(desk):
        for row in await read_assignments(access, job.number):
            receipts = [desk.receipts[job.number, row.k, row.miner, at] for at in range(row.next_index)]
            require(row.committed == PRICE * sum(each.fuel for each in receipts), "all balances add up", row)
            charges.update((OUTPUTS[each.output_id], row.miner) for each in receipts)
        await _check_listing(desk, job)
    for turn in desk.turns:
        _check_charges(desk, turn, charges)
    sent = 0
    for receiver, (wei, block) in desk.payments.items():
        received = await access.balance(receiver)
        # A reorganisation can undo a payment for good, together with the refund that has paid for it.
        must_arrive = block is not None and block not in desk.chain.undone_blocks
        require(received == wei or not (received or must_arrive), "a payment arrives once", received)
        sent += received
    left = await access.balance(WALLET.address)
    left += sum(each.locked for each in await accounts.own_jobs(desk))
    lost = desk.wallet_wei - left - accounts.fees(desk) - COST * charges.total() - sent
    require(not lost, "all balances add up", f"{lost} wei are missing")


def _check_charges(desk: Desk, turn: Turn, charges: Counter[tuple[int, bytes]]) -> None:
    own = {pair: count for pair, count in charges.items() if pair[0] in turn.numbers}
    desk.world.require(COST * sum(own.values()) <= turn.budget, "spending stays within the budget", own)
    # A job does not wait for a miner that it cannot reach, although that may have charged.
    is_replaced = bool(desk.troubles)
    for number in turn.numbers:
        counts = [count for (call, _), count in own.items() if call == number]
        is_once = max(counts, default=0) <= 1 and (len(counts) <= turn.replicas or is_replaced)
        desk.world.require(is_once, "no call is charged twice", f"call {number} is charged {counts} times")


def _charge_shown(row) -> int:
    values = job_values(row)
    names_promise = any("promised before a reorganisation" in line for line in values["charges"])
    return int(values["spent_wei"]) - (int(view_of(row).promised) if names_promise else 0)


async def _check_listing(desk: Desk, job: Job) -> None:
    """``noria job list`` shows what the chain has charged, also if a miner has not committed all.

    It adds what the job has promised under its former numbers, and names that part.
    """
    found = await read_job_on_chain(desk.chain.direct.access, job.number)
    rows = [row for row in desk.rows() if PrivateKey(row.session_key).address == job.session_key]
    shown = sum(_charge_shown(with_chain(row, found)) for row in rows)
    is_true = shown == found.committed
    desk.world.require(is_true, "the list of jobs shows what they cost", f"{shown} for {found.committed} wei")
