"""A market of real node processes, with users' programs and dishonest miners."""

from __future__ import annotations

import asyncio
import json
import os
import queue
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from noria.account.jobs.recovery import OrphanedJob, close_orphaned_jobs
from noria.account.providers.rpc_access import RpcAccess
from noria.account.wallet import Wallet, faucet, open_wallet
from noria.bindings.market.events import Ended
from noria.bindings.market.values import JobState
from noria.execution.spec.chain_spec import ChainSpec
from noria.market.requester.journal import JobJournal
from noria.node.devnet.layout import Network, NodeEntry
from noria.node.devnet.processes import kill_node, start_nodes, write_pid_file
from noria.primitives.types import Address, Wei
from tests.market.money import Money, check_money
from tests.node.networks import call, wait_for

SECONDS = 120.0
LONG_SECONDS = 300.0
"""Longest wait for anything."""


class Program:
    """A running user program that prints one report per line."""

    def __init__(self, user: User, task: dict[str, Any], node: NodeEntry) -> None:
        environment = {**os.environ, **user.environment, "NORIA_NODE": node.rpc_url}
        self.stderr_path = user.home / f"complaints-{time.monotonic_ns()}"
        self.reports: list[dict[str, Any]] = []
        self._lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        with self.stderr_path.open("wb") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "tests.market.client_process", json.dumps(task)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                env=environment,
                process_group=0,
            )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self._lines.put(line)
        self._lines.put(None)

    def until(
        self, what: str, check: Callable[[dict[str, Any]], bool], seconds: float = SECONDS
    ) -> dict[str, Any]:
        """Wait for a report that satisfies a condition."""
        end = time.monotonic() + seconds
        while True:
            try:
                line = self._lines.get(timeout=max(0.0, end - time.monotonic()))
            except queue.Empty:
                line = None
            if line is None:
                raise AssertionError(
                    f"{what}: not reported; last {self.reports[-3:]}; {self.stderr_path.read_text()[-3000:]}"
                )
            self.reports.append(json.loads(line))
            if check(self.reports[-1]):
                return self.reports[-1]

    def has_job(self) -> None:
        """Wait until its job is open."""
        self.until("a job is opened", lambda report: "job" in report)

    def reaches(self, state: str) -> None:
        """Wait until its job is in a state."""
        if all(report.get("state") != state for report in self.reports):
            self.until(f"the job is {state}", lambda report: report.get("state") == state)

    def has_done(self, count: int) -> None:
        """Wait until `count` calls have ended."""
        self.until(f"{count} calls are done", lambda report: report.get("done", 0) >= count)

    def finish(self, seconds: float = SECONDS) -> dict[str, Any]:
        """Let the program close its job, wait for its exit and return its last report."""
        assert self.process.stdin is not None
        self.process.stdin.close()
        last = self.until("the program ends well", lambda report: "view" in report, seconds)
        assert self.process.wait(SECONDS) == 0, self.stderr_path.read_text()
        return last

    def interrupt(self) -> int:
        """Send Ctrl-C and return the exit status."""
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(SECONDS)

    def kill(self) -> None:
        """Kill the process."""
        self.process.kill()
        self.process.wait()


class User:
    """A user with a wallet and a job journal."""

    def __init__(self, home: Path) -> None:
        home.mkdir()
        self.home = home
        self.programs: list[Program] = []

    @property
    def environment(self) -> dict[str, str]:
        return {
            "NORIA_WALLET": str(self.home / "wallet"),
            "NORIA_JOBS": str(self.home / "jobs.sqlite"),
            "XDG_STATE_HOME": str(self.home / "state"),
        }

    @property
    def wallet(self) -> Wallet:
        return open_wallet(self.home / "wallet")

    def fund(self, node: NodeEntry, amount: int) -> int:
        """Fund the user and return the block number of the transfer."""

        async def fund() -> int:
            async with RpcAccess(node.rpc_url) as access:
                return (await faucet(access, self.wallet.address, Wei(amount))).block_number

        return asyncio.run(fund())

    def start(self, node: NodeEntry, **task: Any) -> Program:
        self.programs.append(Program(self, task, node))
        return self.programs[-1]

    def journal(self) -> JobJournal:
        return JobJournal(self.home / "jobs.sqlite")

    def close_orphans(self, node: NodeEntry) -> list[OrphanedJob]:
        """Close orphaned jobs, as the user's next program would."""

        async def close_orphans() -> list[OrphanedJob]:
            journal = self.journal()
            try:
                async with RpcAccess(node.rpc_url) as access:
                    return await close_orphaned_jobs(access, self.wallet, journal)
            finally:
                journal.close()

        return asyncio.run(close_orphans())


class Market:
    """A network with its users and their payments."""

    def __init__(self, network: Network, folder: Path) -> None:
        self.network, self.folder = network, folder
        self.spec = ChainSpec.from_json(network.spec.read_bytes())
        self.users: list[User] = []
        self.others: set[Address] = set()
        """Other accounts that have been funded."""

    def user(self) -> User:
        self.users.append(User(self.folder / f"user-{len(self.users)}"))
        return self.users[-1]

    def money(self, node: NodeEntry | None = None) -> Money:
        """Audit all balances."""
        wallets = {user.wallet.address for user in self.users if (user.home / "wallet").exists()}
        url = (node or self.network.nodes[0]).rpc_url
        return asyncio.run(check_money(url, self.spec, wallets | self.others))

    def wait_money(
        self,
        what: str,
        check: Callable[[Money], bool],
        node: NodeEntry | None = None,
        seconds: float = SECONDS,
    ) -> Money:
        """Wait until the chain satisfies a condition, auditing the balances at each poll."""
        end = time.monotonic() + seconds
        while True:
            money = self.money(node)
            if check(money):
                return money
            assert time.monotonic() < end, f"{what}: not within {seconds:g} s; {summary(money)}"
            time.sleep(0.5)

    def job_of(self, user: User) -> int:
        """The number of a user's last job."""
        return self.money().jobs[user.wallet.address]

    def earned(self, job: int, nodes: list[NodeEntry] | None = None) -> int:
        """Return the wei that the miners report for a job's released receipts."""
        total = 0
        for node in nodes or self.network.nodes:
            for assignment in call(node, "noria_earnings", 1_000)["jobs"]:
                total += int(assignment["earnedWei"]) if assignment["job"] == job else 0
        return total

    def was_reorganised(self, job: int) -> bool:
        """Return whether a reorganisation redrew a job's miners or reverted several blocks.

        Receipts of a removed assignment stay unpaid, and commits for a closed job may arrive too late.
        """
        report = "".join(self.network.log(node).read_text() for node in self.network.nodes)
        drawn_anew = rf'"job": {job}, "k": \d+, "event": "place_taken_back"'
        return re.search(rf'{drawn_anew}|"depth": ([2-9]|\d\d)', report) is not None

    def start_dishonest(self, node: NodeEntry, fault: str) -> None:
        """Start a node with a dishonest miner. It stops like any other node."""
        command = [
            sys.executable, "-m", "tests.market.dishonest_miner", fault,
            "node", "--config", str(self.network.config(node)),
        ]  # fmt: skip
        log = os.O_WRONLY | os.O_APPEND | os.O_CREAT
        pid = os.posix_spawn(
            sys.executable, command, os.environ, setsid=True,
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                (os.POSIX_SPAWN_OPEN, 1, str(self.network.log(node)), log, 0o600),
                (os.POSIX_SPAWN_DUP2, 1, 2),
            ],
        )  # fmt: skip
        write_pid_file(self.network.pid_file(node), pid)

    def restart(self, node: NodeEntry, *, fault: str | None = None) -> None:
        """Kill a node and start it again."""
        kill_node(self.network, node)
        if fault is None:
            start_nodes(self.network, [node])
        else:
            self.start_dishonest(node, fault)

    def answers(self, node: NodeEntry, peers: int) -> None:
        """Wait until a node has reconnected to its peers."""

        def back() -> bool:
            return bool(len(call(node, "noria_peers")) >= peers and call(node, "noria_market") is not None)

        wait_for(f"{node.name} is back", back, SECONDS)

    def wait_in_sync(self) -> None:
        """Wait until every node is connected and has reached the first node's current head."""
        first, *rest = self.network.nodes
        for node in rest:
            self.answers(node, len(rest))
        height = int(call(first, "eth_blockNumber"), 16)
        for node in rest:
            wait_for(
                f"{node.name} has block {height}",
                partial(has_blocks, node, height),
                SECONDS,
            )


def summary(money: Money) -> str:
    """Return a readable summary of all jobs."""
    jobs = [
        f"job {job}: {state.name}, {money.put_in[job]} wei in, {money.committed[job]} committed, "
        f"{money.paid[job]} paid"
        for job, state in money.states.items()
    ]
    return f"block {money.block}: " + "; ".join(jobs)


def has_blocks(node: NodeEntry, count: int = 3) -> bool:
    return int(call(node, "eth_blockNumber"), 16) >= count


@contextmanager
def market_of(network: Network, folder: Path) -> Iterator[Market]:
    """Yield a market on a running network, then stop its users' programs."""
    market = Market(network, folder)
    for node in network.nodes:
        wait_for(f"{node.name} has blocks", partial(has_blocks, node), SECONDS)
        market.answers(node, min(3, len(network.nodes) - 1))
    try:
        yield market
    finally:
        for user in market.users:
            for program in user.programs:
                if program.process.poll() is None:
                    program.kill()
                program._reader.join(5)
                for pipe in (program.process.stdin, program.process.stdout):
                    if pipe is not None:
                        pipe.close()


def all_end(market: Market, jobs: list[int]) -> Money:
    """Wait until the jobs are refunded and all their released receipts are paid.

    Receipts of an assignment from an abandoned branch stay unpaid in the miners' journals.
    """
    node = market.network.nodes[0]

    def over(money: Money) -> bool:
        for user in market.users:
            if (user.home / "wallet").exists():
                user.close_orphans(node)
        return all(
            money.states[job] is JobState.ENDED and money.paid[job] == money.committed[job] for job in jobs
        )

    money = market.wait_money(f"jobs {jobs} are over", over, seconds=LONG_SECONDS)
    for job in jobs:
        assert len(money.of(Ended, job)) == 1
        earned = market.earned(job)
        assert earned == money.paid[job] or (earned > money.paid[job] and market.was_reorganised(job))
    return money
