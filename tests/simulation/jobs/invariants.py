"""What must hold for the user's money. `sweep.py` checks the results and the warnings as they come."""

import asyncio
import json
import math
from collections import defaultdict
from contextlib import closing

from noria.account.jobs.recovery import close_orphaned_jobs
from noria.bindings.market.events import Opened, ToppedUp, decode_event
from noria.bindings.market.job_on_chain import JobOnChain, read_job_on_chain
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job_count
from noria.client.job import setup
from noria.execution.system_contracts import JOB_MARKET
from noria.market.requester.errors import BudgetSpent, NoMachine
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.ending import ACTIVE_STATES
from noria.primitives.keys import PrivateKey
from tests.hosting.chain import PRICE
from tests.simulation.jobs.calls import OUTPUTS
from tests.simulation.jobs.laptop import WALLET
from tests.simulation.jobs.sweep import LIMIT, Collect, Program, Run, User
from tests.simulation.kernel.chain import FINAL_DEPTH
from tests.simulation.kernel.trace import EPOCH, now, say

CALM_SECONDS = 200
"""The time for a program in calm weather: enough for all calls on one core, and for a second job."""
REFUND_SECONDS = 60
DUST_WEI = 100
"""No miner sends a refund that is worth less than its gas. The wallet's next job does."""
SLACK_SECONDS = 5
"""What miners need beyond the calls' own time, to read the chain and write their journals."""


async def check_leaving(user: User) -> None:
    """If the latest script could leave, wait until all its calls have run and are paid without it."""
    if user.running or not user.programs or not (program := user.programs[-1]).left_until:
        return
    # The script has warned that the calls of a miner that restarts wait for the user. A full disk fails them.
    if any(kind in ("restart", "disk") and end > program.began for (_, kind), end in user.troubles.items()):
        return
    due = max([now(), *user.troubles.values()]) + sum(user.sweep.seconds) + SLACK_SECONDS
    if EPOCH + due < program.left_until:
        await user.world.until(lambda: user.paid_calls().keys() >= set(program.submitted), due - now(), 1)
        unpaid = set(program.submitted) - user.paid_calls().keys()
        user.world.require(not unpaid, "you can leave", f"the calls {unpaid} wait for the script")


async def check_calm_run(user: User) -> None:
    """Run the script again. It gets what is paid for with its usual budget, and all with an ample one."""
    require = user.world.require
    if user.sweep.kind == "detached":
        await _forget_void_receipts(user)
        paid = user.paid_calls().keys() - user.seen
        if user.sweep.collects and user.programs:
            await _check_collecting(user, paid)
        budgets = [each.step.budget for each in user.programs if isinstance(each.step, Run)]
        program = await _run_in_calm(user, Run(budgets[-1] if budgets else None))
        require(paid <= user.seen, "one run gets every paid result", program.errors)
        errors = [each for each in program.errors if not _is_excused(each)]
        require(not errors, "in calm weather only the budget fails a call", errors)
    if user.seen != set(user.numbers):
        program = await _run_in_calm(user, Run(3 * len(user.numbers)))
        require(user.seen == set(user.numbers), "in calm weather the script gets all results", program.errors)


async def _forget_void_receipts(user: User) -> None:
    """Drop the receipts that an ended job has not paid, such as one that a killed miner never stored."""
    ended = [each for each in await own_jobs(user) if each.job.state is JobState.ENDED]
    committed = {(row.job, row.k, row.miner): row.next_index for each in ended for row in each.assignments}
    for key in [key for key in user.receipts if key[3] >= committed.get(key[:3], math.inf)]:
        del user.receipts[key]


def _is_excused(error: Exception) -> bool:
    """A full disk may have failed a call before any script heard of it. The next run must then get it."""
    is_earlier_fault = isinstance(error, NoMachine) and "this miner's disk has failed" in str(error)
    return is_earlier_fault or isinstance(error, BudgetSpent)


async def _check_collecting(user: User, paid: set[int]) -> None:
    program = await _run_in_calm(user, Collect(waits=True))
    # A script may have saved results that it has not looked at.
    if (collection := program.collection) is not None:
        user.world.require(not collection.remaining, "one run gets every paid result", collection)
    else:
        is_excused = not paid or isinstance(program.errors[0], BudgetSpent)
        user.world.require(is_excused, "one run gets every paid result", program.errors)


async def _run_in_calm(user: User, step: Run | Collect) -> Program:
    await step.play(user)
    has_ended = await user.wait(CALM_SECONDS)
    user.world.require(has_ended, "in calm weather a program ends", step)
    return user.programs[-1]


async def check_refunds(user: User) -> None:
    """Let job recovery run once, as the wallet's next job does, and wait until all jobs have ended."""

    async def recover() -> None:
        await close_orphaned_jobs((await setup.connect(None)).access, WALLET, search_chain=True)

    await user.laptop.new_process("recovery").run(recover())
    end = now() + REFUND_SECONDS
    while locked := await _locking_jobs(user):
        user.world.require(now() < end, "every job is refunded", locked)
        await asyncio.sleep(1)


async def _locking_jobs(user: User) -> list[int]:
    jobs = await own_jobs(user)
    return [each.job.number for each in jobs if each.locked > DUST_WEI or each.job.state in ACTIVE_STATES]


async def wait_for_finality(user: User) -> None:
    """Wait until the transactions of killed programs are in final blocks."""
    await asyncio.sleep(FINAL_DEPTH if user.faults else 0)


async def own_jobs(user: User) -> list[JobOnChain]:
    access = user.chain.direct.access
    jobs = [await read_job_on_chain(access, number) for number in range(1, await read_job_count(access) + 1)]
    return [each for each in jobs if each.job.requester == WALLET.address]


async def audit(user: User) -> None:
    """Compare the chain's accounts with the receipts, the budgets and the wallet."""
    access = user.chain.direct.access
    with closing(JobJournal()) as journal:
        bans = journal.bans(access.genesis_root)
        titles = {PrivateKey(row.session_key).address: row.title for row in journal.jobs()}
    user.world.require(not bans, "no honest miner is banned", [each.reason for each in bans.values()])
    spent = defaultdict(int)
    charging_miners = defaultdict(list)
    for found in await own_jobs(user):
        job = found.job
        for row in found.assignments:
            receipts = [user.receipts[job.number, row.k, row.miner, at] for at in range(row.next_index)]
            signed = PRICE * sum(each.fuel for each in receipts)
            user.world.require(row.committed == signed, "all balances add up", row)
            spent[titles[job.session_key]] += row.committed
            for receipt in [each for each in receipts if each.fuel]:
                charging_miners[OUTPUTS[receipt.output_id]].append(row.miner)
    say("the programs have spent", {title: wei / LIMIT for title, wei in spent.items()})
    _check_charges(user, charging_miners)
    _check_budgets(user, spent)
    await _check_locks(user, titles)
    dust = sum(each.locked for each in await own_jobs(user))
    lost = user.wallet_wei - await access.balance(WALLET.address) - fees(user) - sum(spent.values()) - dust
    user.world.require(not lost, "all balances add up", f"{lost} wei are missing")


def _check_charges(user: User, charging_miners: dict[int, list[bytes]]) -> None:
    troubled = {computer for computer, _ in user.troubles}
    for number, miners in charging_miners.items():
        allowed = 1
        if user.sweep.kind == "verified":
            # Each script that had the call in flight pays two replicas, and perhaps a straggler's duplicate.
            scripts = [each for each in user.programs if number in each.submitted]
            allowed = sum(2 + (number in each.stragglers) for each in scripts)
            allowed = min(allowed, len(set(miners)) * len(scripts))  # It pays no miner twice.
        if user.sweep.kind != "detached":
            # Such a job does not wait for a miner that it cannot reach, although that may have charged.
            is_all_unreachable = (user.laptop.computer, "network") in user.troubles
            away = {
                each.key.address for each in user.miners if is_all_unreachable or each.computer in troubled
            }
            allowed += len(away.intersection(miners))
        details = f"call {number} is charged {len(miners)} times"
        user.world.require(len(miners) <= allowed, "no call is charged twice", details)


def _check_budgets(user: User, spent: dict[str, int]) -> None:
    runs = [each for each in user.programs if isinstance(each.step, Run)]
    for index, program in enumerate(runs):
        # A detached script may adopt an earlier one's job with its budget, and a later one may top it up.
        is_detached = user.sweep.kind == "detached"
        budgets = [each.step.budget for each in (runs[: index + 1] if is_detached else [program])]
        top_ups = [each.step.top_up for each in (runs if is_detached else [program])]
        if None not in budgets:
            allowed = round((max(budgets) + sum(top_ups)) * LIMIT)
            wei = spent[program.process.name]
            user.world.require(wei <= allowed, "spending stays within the budget", f"{wei} of {allowed} wei")


async def _check_locks(user: User, titles: dict[bytes, str]) -> None:
    if user.sweep.kind != "detached":
        return
    locked = await locked_wei(user)
    runs = {each.process.name: each.step for each in user.programs if isinstance(each.step, Run)}
    # After a fault, the client may repeat a top-up whose fate it does not know.
    limits = len(user.numbers) * (1 + user.faults) + sum(each.top_up for each in runs.values())
    for job in [each.job for each in await own_jobs(user)]:
        if runs.get(titles[job.session_key], Run()).budget is None:
            share = locked[job.number] / LIMIT
            user.world.require(
                share < limits + 1e-9, "a job without a budget locks what its calls reserve", share
            )


async def locked_wei(user: User) -> dict[int, int]:
    """Return what each of the wallet's jobs has taken from it."""
    access = user.chain.direct.access
    locked = {each.job.number: 0 for each in await own_jobs(user)}
    for event in map(decode_event, await access.logs([JOB_MARKET], (), 0, (await access.head()).number)):
        if isinstance(event, Opened | ToppedUp) and event.job in locked:
            locked[event.job] += event.budget if isinstance(event, Opened) else event.amount
    return locked


def fees(user: User) -> int:
    """Return what the wallet has paid for gas."""
    dev = user.chain.direct.chain
    blocks = map(dev.engine.canonical_hash, range(1, dev.head.number + 1))
    receipts = [each for block in blocks for each in json.loads(dev.engine.block_receipts_json(block))]
    own = [each for each in receipts if bytes.fromhex(each["from"][2:]) == WALLET.address]
    return sum(int(each["gasUsed"], 16) * int(each["effectiveGasPrice"], 16) for each in own)
