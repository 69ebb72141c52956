"""The market with real processes: miners and users that crash, stall, cheat or do not pay.

All tests share one network, and each ends with an audit of its balances.
"""

from __future__ import annotations

import asyncio
import random
import secrets
import signal
import zlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from noria.bindings.market.events import Committed, Ended
from noria.bindings.market.values import JobState
from noria.client.receipt_files import verify_receipt_file
from noria.execution.accounts import dev_accounts
from noria.market.messages import Ask, Quote, decode_answer, encode_message
from noria.network.errors import RequestRefused, TransportError
from noria.node.devnet.layout import NodeEntry
from noria.node.devnet.processes import kill_node, signal_node, start_nodes
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.client.runtime import python_runtime
from tests.market.client_process import is_banned
from tests.market.hostile import HEAVY, HostileAssignment, Requester, requester, transport_of
from tests.market.money import Money
from tests.market.processes import Market, market_of
from tests.node.networks import quick_network, wait_for

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
ROUNDS = 150_000
"""Rounds of `spin` that take a few tenths of a second."""
PROFITABLE = HEAVY // 2
"""Rounds for which one unit covers a commit's gas. Miners do not commit at a loss."""


@pytest.fixture(scope="module")
def market(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Market]:
    python_runtime()
    folder = tmp_path_factory.mktemp("market")
    with quick_network(folder / "net", 4) as network, market_of(network, folder) as market:
        yield market
        everything_ends(market)


def everything_ends(market: Market) -> None:
    """Wait until all jobs are refunded and all released receipts are paid."""
    node = market.network.nodes[0]
    closing = [job for job, state in market.money().states.items() if state is not JobState.ENDED]
    asyncio.run(refund_all(node.rpc_url, closing))
    for node in market.network.nodes:
        market.answers(node, 3)
    money = market.wait_money("all is paid", is_all_paid)
    assert set(money.states.values()) == {JobState.ENDED}
    for job, paid in money.paid.items():
        earned = market.earned(job)
        assert earned == paid or (earned > paid and market.was_reorganised(job))
        assert len(money.of(Ended, job)) == 1


def is_all_paid(money: Money) -> bool:
    return all(money.paid[job] == money.committed[job] for job in money.put_in)


async def refund_all(url: str, jobs: list[int]) -> None:
    key = PrivateKey(dev_accounts()[6].private_key)
    async with requester(url, key) as who:
        await asyncio.gather(*(who.refund(job) for job in jobs))


# ---------------------------------------------------------------- requesters that do not pay


@pytest.mark.soak
async def test_requesters_that_do_not_pay(market: Market) -> None:
    key = PrivateKey(dev_accounts()[5].private_key)
    first, *_, fourth = market.network.nodes
    async with requester(first.rpc_url, key) as who:
        await asyncio.gather(
            never_approves(who),
            closes_early(who),
            signs_above_the_budget(who),
            sends_no_voucher(who),
            malformed_bytes(who, fourth),
        )
    await asyncio.to_thread(market.money)


async def never_approves(who: Requester) -> None:
    """The miner commits with the voucher and is paid after the challenge period."""
    [assignment, *_] = await who.open(NOR // 4)
    await assignment.hello()
    assert (await assignment.order(6, NOR // 8, rounds=HEAVY)).refused == []
    await assignment.has(6)
    async with asyncio.timeout(200):
        while int((await assignment.collect(500, flush=True)).paid) < assignment.received:
            await who.blocks(1)
    await who.close(assignment.job)


async def closes_early(who: Requester) -> None:
    """The requester closes the job after receiving results. The miner commits them in time."""
    [assignment, *_] = await who.open(NOR // 4)
    await assignment.hello()
    await assignment.order(3, NOR // 8, rounds=PROFITABLE)
    await assignment.has(2)
    await who.close(assignment.job)


async def signs_above_the_budget(who: Requester) -> None:
    """The session key signs vouchers above the budget and promises the same money to two miners."""
    probe, *_ = await who.open(NOR // 4)
    await probe.hello()
    await probe.order(1, NOR // 8, rounds=PROFITABLE)
    await probe.has(1)
    fuel = next(iter(probe.results.values())).fuel
    # Each cap covers two and a half units.
    cap = fuel * probe.price * 5 // 2
    await who.close(probe.job)
    assignments = await who.open(cap)
    assert len(assignments) == 2
    for assignment in assignments:
        await assignment.hello()
        await assignment.order(12, 100 * NOR, rounds=PROFITABLE)
    for assignment in assignments:
        await assignment.has(1)
        async with asyncio.timeout(150):
            while assignment.last is None or assignment.last.running or assignment.last.queued:
                await assignment.collect()
        # Nothing is released beyond the cap, however much was signed.
        assert 1 <= len(assignment.results) < 12
        assert assignment.received <= cap < int((await assignment.collect(0)).needed)
        await assignment.order(1, 10**6 * NOR, first=12, rounds=PROFITABLE)
        await assignment.collect(300, open=list(range(12)), flush=True)
        assert assignment.received <= cap
    await who.close(assignments[0].job)


async def sends_no_voucher(who: Requester) -> None:
    """Without a voucher, the miner runs the units but holds the results and charges nothing."""
    [assignment, *_] = await who.open(NOR // 4)
    await assignment.hello()
    await assignment.order(2, 0)
    async with asyncio.timeout(150):
        while (await assignment.collect(1_000)).held < 2:
            pass
    assert assignment.results == {}
    await who.close(assignment.job)


async def malformed_bytes(who: Requester, node: NodeEntry) -> None:
    """The node rejects malformed messages with a named reason and keeps running."""
    dice = random.Random(7)
    true = encode_message(Ask())
    garbage = [b"", b"\x00", b"\xc1" * 100, true[:-1], true + b"\x00", secrets.token_bytes(4_000)]
    garbage += [bytes(byte ^ (dice.random() < 0.2) for byte in true) + dice.randbytes(3) for _ in range(14)]
    async with transport_of(who.access.genesis_root) as transport:
        peer = await transport.dial(node.multiaddress)
        for data in garbage:
            try:
                await transport.request(peer, who.protocol, data, timeout_seconds=10)
                reason = "it was answered"
            except RequestRefused as error:
                reason = str(error)
            except TransportError:
                break  # The node has dropped this peer.
            assert reason.startswith(("malformed:", "old-version:")), (data, reason)
    assignment = HostileAssignment(who, who.key, 1, 0, who.key.address, 0)
    assignment.peer = await who.dial(node.multiaddress)
    answer = decode_answer(await who.transport.request(assignment.peer, who.protocol, encode_message(Ask())))
    assert isinstance(answer, Quote)


# ---------------------------------------------------------------- a dishonest miner


@pytest.mark.soak
def test_a_dishonest_miner(market: Market) -> None:
    """Results are correct. The dishonest miner is banned and receives at most its voucher total."""
    node = market.network.nodes[3]
    market.restart(node, fault="plausible")
    market.answers(node, 3)
    user = market.user()
    settings = {"budget": "1 NOR", "miners": 4, "replicas": 2, "sample": 0.2}
    first = market.network.nodes[0]
    program = user.start(first, units=60, rounds=ROUNDS // 3, settings=settings, until_ban=True)
    program.has_job()
    report = program.finish()
    assert (report["wrong"], report["failed"]) == (0, 0)
    assert report["view"]["done"] == report["view"]["units"] >= 60
    [cheater] = [assignment for assignment in report["view"]["places"] if assignment["miner"] == node.address]
    assert list(filter(is_banned, report["view"]["places"])) == [cheater]
    assert cheater["done"] == 0
    job = market.job_of(user)
    money = market.wait_money("the job is closing", lambda money: money.states[job] >= JobState.CLOSING)
    # Without approval, it can charge only the outstanding voucher.
    by_cheater = [batch for batch in money.batches[job] if batch.miner.hex() == node.address[2:].lower()]
    assert (
        sum(batch.fuel for batch in by_cheater) * int(cheater["price"])
        <= int(cheater["allowed"])
        <= int(cheater["cap"])
    )


# ---------------------------------------------------------------- processes that die


@pytest.mark.soak
def test_nodes_and_users_die_in_the_middle(market: Market) -> None:
    first, second, third, fourth = market.network.nodes
    # Restart it as an honest miner.
    market.restart(fourth)
    market.answers(fourth, 3)
    one, other, hasty = market.user(), market.user(), market.user()
    settings = {"budget": "1 NOR", "miners": 4, "replicas": 2}
    # Kill this user's node once the job is open, and one of its miners during the work. Close the job only
    # after all nodes are back: a miner that misses the next `T_CLOSE` blocks (six here) is not paid.
    program = one.start(second, units=24, rounds=ROUNDS, settings=settings, holds=True)
    killed = other.start(first, units=400, rounds=ROUNDS, checks=False, settings=settings)
    interrupted = hasty.start(first, units=400, rounds=ROUNDS, checks=False, settings=settings)
    program.has_job()
    market.restart(second)
    killed.has_job()
    interrupted.has_job()
    killed.has_done(4)
    killed.kill()
    interrupted.has_done(1)
    program.has_done(4)
    signal_node(market.network, third, signal.SIGSTOP)
    market.restart(fourth)
    program.has_done(12)
    signal_node(market.network, third, signal.SIGCONT)
    program.has_done(24)
    market.wait_in_sync()
    assert interrupted.interrupt() == -signal.SIGINT
    assert "KeyboardInterrupt" in interrupted.stderr_path.read_text()
    report = program.finish()
    assert (report["wrong"], report["failed"]) == (0, 0)
    assert report["view"]["done"] == 24
    for assignment in report["view"]["places"]:
        assert assignment["state"] != "banned", assignment["reason"]
        assert int(assignment["allowed"]) <= int(assignment["cap"])

    # The user's next program closes the orphaned job.
    [left] = other.close_orphans(first)
    assert left.number == market.job_of(other)
    if left.state == "closing":
        last = int(left.message.rpartition(" ")[2])
        market.wait_money("the miners have committed", lambda money: money.block > last, first)
    for user in (one, other, hasty):
        # A reorganisation may revert the refund.
        wait_for("nothing is left", lambda user=user: user.close_orphans(first) == [], 60)  # type: ignore[misc]
    money = market.money()
    for user in (one, other, hasty):
        each = market.job_of(user)
        assert money.states[each] is JobState.ENDED
        assert money.committed[each] > 0 or market.was_reorganised(each)
    # Indices continue across restarts, so no two batches start at the same index. Each audit checks the sums.
    job = market.job_of(one)
    assert len(money.of(Committed, job)) >= 2


@pytest.mark.soak
def test_a_job_with_files_survives_a_miner_that_is_killed_during_its_upload(
    market: Market, tmp_path: Path
) -> None:
    first, *others = market.network.nodes
    # The transport needs a second for the part that exceeds its burst.
    pieces = [secrets.token_bytes(1 << 20) for _ in range(48)]
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "table").write_bytes(b"".join(pieces))
    settings = {"budget": "1 NOR", "miners": 4, "replicas": 2}
    program = market.user().start(first, task="files", folder=str(tmp_path), units=8, settings=settings)
    nodes = {node.address: node for node in others}
    victim = nodes[program.until("an upload", lambda report: report.get("receiver") in nodes)["receiver"]]
    kill_node(market.network, victim)
    try:
        results = program.until("the results", lambda report: "results" in report)["results"]
    finally:
        start_nodes(market.network, [victim])
    market.wait_in_sync()
    view = program.finish()["view"]
    assert results == [zlib.crc32(piece) for piece in pieces[:8]]
    assert [int((tmp_path / "out" / f"{number}.txt").read_text()) for number in range(8)] == results
    # Another test may have left the last miner dishonest.
    banned = {each["miner"] for each in view["places"] if each["state"] == "banned"}
    assert banned <= {others[-1].address} - {victim.address}
    receipt = verify_receipt_file(tmp_path / "receipt.json")
    assert (receipt.folder is not None, len(receipt.replicas) + receipt.own_run >= 2) == (True, True)
    money = market.wait_money(
        "the job is closing", lambda money: money.states[view["job"]] >= JobState.CLOSING
    )
    assert not any(batch.weight for batch in money.batches[view["job"]])
