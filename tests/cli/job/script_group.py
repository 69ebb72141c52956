"""A laptop that submits scripts to a group of real processes on loopback."""

import asyncio
import json
import subprocess
import sys
from dataclasses import dataclass

import msgspec

from noria.account.providers.network_access import open_access
from noria.bindings.market.job_on_chain import read_job_on_chain
from noria.jail.driver.terms import ScriptRecord
from noria.operate.network.group.folder import load_member
from tests.cli.command import NORIA, noria, rpc
from tests.cli.network.computers import LOCAL, QUICK_FOUNDER, Computer, line_with
from tests.node.networks import wait_for

WAIT_SECONDS = 400
HOSTING = ("--native", "--native-scripts", "1")


def found(host: Computer, second: Computer) -> None:
    """Found a group with the real parameters."""
    creating = host.start("create", "uni", "--machines", "2", *LOCAL, *HOSTING)
    line = line_with(creating, "noria network join").partition(" join ")[2].split()[0]
    joining = second.start("join", line, *LOCAL, "--native")
    for child in (joining, creating):
        assert child.wait(WAIT_SECONDS) == 0, child.communicate()


def join_quick(member: Computer, founder: Computer, *words: str) -> None:
    """Join the group of `Computer.found_alone`."""
    program = [sys.executable, "-c", QUICK_FOUNDER]
    joining = member.start("join", invitation(founder), *LOCAL, *words, program=program)
    assert joining.wait(WAIT_SECONDS) == 0, joining.communicate()


def invitation(founder: Computer) -> str:
    return founder.output("invite").partition("noria network use ")[2].split()[0]


def calls(miner: Computer, event: str) -> int:
    return (miner.folder / "node.log").read_text().count(f"native_call_{event}")


def script_logs(host: Computer) -> str:
    """Read the scripts' logs from their host's disk, so that the laptop takes no part."""
    return "".join(file.read_text() for file in host.folder.glob("**/drivers/*/*/kept/log"))


def await_log(host: Computer, words: str) -> None:
    def has_words() -> bool:
        log = script_logs(host)
        assert words in log, log
        return True

    wait_for(f"{words!r} in the script's log", has_words, WAIT_SECONDS)


@dataclass
class Laptop:
    """A user of the group that `host` has founded. Its commands run in the current folder."""

    computer: Computer
    host: Computer

    def __post_init__(self) -> None:
        self.computer.output("use", invitation(self.host))

    def run(self, *words: object) -> subprocess.CompletedProcess[str]:
        return noria("job", *map(str, words), environment=self.computer.environment)

    def output(self, *words: object) -> str:
        done = self.run(*words)
        assert done.returncode == 0, done
        return done.stdout

    def values(self, *words: object):
        return json.loads(self.output(*words, "--json"))

    def start(self, *words: object, wrapper: tuple[str, ...] = ()) -> subprocess.Popen[str]:
        return self.computer.start(*map(str, words), command="job", program=[*wrapper, *NORIA])

    def submit(self, *words: object) -> int:
        """Submit a script, and return its job's number."""
        output = self.output("submit", "--time-limit", "1h", "--memory", "512MiB", *words)
        assert "You can leave" in output
        return int(output.split()[1])

    def records(self) -> list[ScriptRecord]:
        files = self.computer.home.glob("noria/submitted/*/record.json")
        return [msgspec.json.decode(file.read_bytes(), type=ScriptRecord) for file in files]

    def _ask(self, method: str, *params: object):
        return rpc(load_member(self.host.folder).url, method, *params)

    @property
    def wallet(self) -> str:
        return noria("wallet", "address", environment=self.computer.environment).stdout.strip().lower()

    def money(self) -> tuple[int, int]:
        """Return the wallet's balance and the number of its transactions."""
        methods = "eth_getBalance", "eth_getTransactionCount"
        balance, count = (int(self._ask(method, self.wallet, "latest"), 16) for method in methods)
        return balance, count

    def assert_only_work_and_fees_are_spent(self) -> None:
        """Check the wallet to the wei, against the chain's blocks and jobs."""
        wallet = self.wallet
        own = {wallet, *(f"0x{record.grant.account.hex()}" for record in self.records())}
        received = fees = 0
        for number in range(int(self._ask("eth_blockNumber"), 16) + 1):
            for sent in self._ask("eth_getBlockByNumber", hex(number), True)["transactions"]:
                if sent["from"].lower() in own:
                    receipt = self._ask("eth_getTransactionReceipt", sent["hash"])
                    fees += int(receipt["gasUsed"], 16) * int(receipt["effectiveGasPrice"], 16)
                elif (sent["to"] or "").lower() == wallet:
                    received += int(sent["value"], 16)
        work = asyncio.run(self._work(own))
        assert work > 0
        assert self.money()[0] == received - work - fees

    async def _work(self, accounts: set[str]) -> int:
        access = await open_access(load_member(self.host.folder).url, print)
        try:
            work = 0
            number = 1
            while (each := await read_job_on_chain(access, number)) is not None:
                work += each.committed if f"0x{each.job.requester.hex()}" in accounts else 0
                number += 1
            return work
        finally:
            await access.close()
