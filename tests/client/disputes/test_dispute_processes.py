"""Real nodes, a miner that falsifies one unit in a hundred, and the commands of its victim."""

import asyncio
import json
import os
import signal
import subprocess
from contextlib import closing, contextmanager

import pytest

from noria.cli.job_store import view_of
from noria.client.light.folder import write_folder
from noria.client.rpc_access import RpcAccess
from noria.market.contracts import ENDED_TOPIC, JOB_MARKET, decode_event
from noria.market.court import events, views
from noria.market.court.values import DRAW_GAS
from noria.node.devnet.creation import NetworkPlan, make_network
from noria.node.devnet.processes import start_nodes, stop_nodes
from noria.primitives.types import NOR
from tests.cli.command import NORIA, file_with, noria
from tests.client.runtime import python_runtime
from tests.market.processes import Market
from tests.node.networks import PARAMETERS, call, final_number, wait_for

SECONDS = 900
pytestmark = [pytest.mark.slow, pytest.mark.timeout(2 * SECONDS)]
SCRIPT = "def main(n):\n    return n + sum(0 for _ in range(1_000_000 * (n < 2)))\n"
"""The first two calls are long enough to be worth a miner's commit."""


class Victim:
    def __init__(self, market):
        self.market, self.user = market, market.user()
        self.node, self.liar = market.network.nodes[0], market.network.nodes[-1]
        self.environment = os.environ | self.user.environment | {"NORIA_NODE": str(market.network.folder)}
        self.user.fund(self.node, 1000 * NOR)

    def run_job(self, units, *options):
        """Run an audited job, and return how many of its results are wrong."""
        *rows, last = (json.dumps({"n": n}) + "\n" for n in range(units))
        script = file_with(self.user.home / "count.py", SCRIPT)
        command = [*NORIA, "job", "run", script, "--map", "-", "--audit", "5%", "--budget", "100 NOR"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with (
            closing(self.user.journal()) as journal,
            subprocess.Popen([*command, *options], env=self.environment, text=True, **pipes) as process,
        ):
            try:
                print(*rows, sep="", end="", file=process.stdin, flush=True)
                self._await_final_miners(journal)
                printed, _ = process.communicate(last, SECONDS)
            finally:
                process.kill()
        assert process.returncode == 0
        results = [json.loads(line)["result"] for line in printed.splitlines()]
        return sum(result != n for n, result in zip(range(units), results, strict=True))

    def _await_final_miners(self, journal):
        """A late liar would miss the last unit, and a second draw would void the evidence against it."""

        def have_answered():
            places = view_of(journal.jobs()[0]).places
            return sum(each.state in ("ready", "banned") for each in places) == len(self.market.network.nodes)

        wait_for("all miners have answered", have_answered, SECONDS)
        head = int(call(self.node, "eth_blockNumber"), 16)
        wait_for("their draw is final", lambda: final_number(self.node) >= head and have_answered(), SECONDS)

    def output(self, *arguments):
        done = noria(*arguments, environment=self.environment)
        print(done.stdout)
        assert done.returncode == 0, done
        return done.stdout

    def disputes(self):
        return json.loads(self.output("job", "disputes", "--json"))["disputes"]

    @contextmanager
    def disputing(self):
        """Start a dispute through the light client."""
        folder = self.user.home / "light"
        write_folder(folder, self.market.spec, [node.multiaddress for node in self.market.network.nodes])
        command = [*NORIA, "job", "dispute", "--yes", "--node", folder]
        with subprocess.Popen(command, env=self.environment, stderr=subprocess.PIPE, text=True) as process:
            try:
                yield process
            finally:
                process.kill()

    def assert_compensated(self):
        """Check the story and the wallet's balance to the wei, and return the refund."""
        shown = json.loads(self.output("job", "show", "--json"))
        [dispute] = shown["disputes"]
        assert (dispute["state"], dispute["miner"]) == ("convicted", self.liar.address)
        charged = int(shown["chain"]["places"][dispute["k"]]["committed_wei"])
        assert int(dispute["refunded_wei"]) == charged
        assert asyncio.run(self._gain(dispute["case"])) == charged + 20 * NOR
        assert "The court convicted the miner" in self.output("job", "show")
        assert "this machine: the same result" in self.output("court", "show", dispute["unit"][:10])
        return charged

    async def _gain(self, number):
        """Return the wallet's gain since a case opened, without gas, the draw's fee and returned budgets."""
        me = "0x" + self.user.wallet.address.hex()
        async with RpcAccess(self.node.rpc_url) as access:
            case, head = await views.read_case(access, number), (await access.head()).number
            logs = await access.logs([JOB_MARKET], [[ENDED_TOPIC]], case.asked_block, head)
        before, after = (
            int(call(self.node, "eth_getBalance", me, hex(n)), 16) for n in (case.asked_block - 1, head)
        )
        gain = after - before - sum(decode_event(log).refund for log in logs)
        for block in range(case.asked_block, head + 1):
            for receipt in call(self.node, "eth_getBlockReceipts", hex(block)):
                if receipt["from"].lower() == me:
                    gain += int(receipt["gasUsed"], 16) * int(receipt["effectiveGasPrice"], 16)
                    if any(log["topics"][0][2:] == events.DRAWN_TOPIC.hex() for log in receipt["logs"]):
                        gain -= DRAW_GAS * case.gas_price
        return gain


@contextmanager
def victim_of(nodes, folder):
    python_runtime()
    network = make_network(
        folder / "net", NetworkPlan(nodes=nodes, units=1, workers=1, parameters=PARAMETERS)
    )
    market = Market(network, folder)
    try:
        market.start_dishonest(network.nodes[-1], "hundredth")
        start_nodes(network, network.nodes[:-1])
        market.answers(network.nodes[0], nodes - 1)
        market.wait_in_sync()
        yield Victim(market)
    finally:
        stop_nodes(network, network.nodes)


def test_an_audit_leads_to_the_refund_without_help(tmp_path):
    # A miner's first ten units are always audited, and both miners answer truthfully as jurors.
    with victim_of(2, tmp_path) as victim:
        assert victim.run_job(4) == 0
        victim.assert_compensated()


@pytest.mark.soak
def test_audits_of_five_percent_catch_one_invalid_result_in_a_hundred(tmp_path):
    with victim_of(4, tmp_path) as victim:
        # Each job has about ten invalid results, so forty jobs all miss them with a chance of 10⁻⁹.
        for _ in range(40):
            wrong = victim.run_job(4000)
            if victim.disputes():
                break
        assert wrong == 0
        assert victim.assert_compensated() > 0


@pytest.mark.soak
def test_a_dispute_survives_kills_at_every_step_and_ends_twice_at_once(tmp_path):
    with victim_of(2, tmp_path) as victim:
        victim.run_job(4, "--no-dispute")
        assert victim.disputes()[0]["state"] == "ready"
        for step in (
            "interrupt",
            "opening a case",
            "case 1",
            "commit to their answers",
            "reveal",
            "convicting",
        ):
            with victim.disputing() as process:
                assert any(step in line for line in process.stderr), step
                if step == "reveal":
                    process.send_signal(signal.SIGINT)
                    assert process.wait(SECONDS) == 130
                    victim.market.restart(victim.liar, fault="hundredth")
        with victim.disputing() as first, victim.disputing() as second:
            assert (first.wait(SECONDS), second.wait(SECONDS)) == (0, 0)
        assert victim.disputes()[0]["case"] == 1
        victim.assert_compensated()
