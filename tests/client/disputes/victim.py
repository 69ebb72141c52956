"""Real nodes, one of them with a dishonest miner, and the commands of its victim."""

import asyncio
import json
import os
import subprocess
from contextlib import closing, contextmanager

from noria.account.jobs.store import view_of
from noria.account.providers.light.folder import write_folder
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.court import views
from noria.bindings.court.values import DRAW_GAS
from noria.bindings.market.events import ENDED_TOPIC, decode_event
from noria.execution import contract
from noria.execution.system_contracts import JOB_MARKET
from noria.market.jury.engines import FIRST, SECOND
from noria.market.requester.status import PROBATION_UNITS
from noria.node.devnet.creation import NetworkPlan, make_network
from noria.node.devnet.processes import start_nodes, stop_nodes
from noria.primitives.types import NOR
from noria.work.folders import compiled_folder
from noria.work.pool.fresh_worker import compile_program
from noria.work.workers import ProgramSource
from tests.cli.command import NORIA, file_with, noria
from tests.client.runtime import python_runtime
from tests.market.processes import Market
from tests.node.networks import call, final_number, make_quick_network, wait_for

SECONDS = 900
SCRIPT = "def main(n):\n    return n + sum(0 for _ in range(1_000_000 * (n < 2)))\n"
"""The first two calls are long enough to be worth a miner's commit."""
STEPS = ("interrupt", "opening a case", "case 1", "commit to their answers", "reveal", "convicting")
"""Words from the lines that a dispute prints, in order."""


class Victim:
    def __init__(self, market):
        self.market, self.user = market, market.user()
        self.node, self.liar = market.network.nodes[0], market.network.nodes[-1]
        self.environment = os.environ | self.user.environment | {"NORIA_NODE": str(market.network.folder)}
        self.user.fund(self.node, 1000 * NOR)

    def run_job(self, units, *options):
        """Run an audited job, and return how many of its results are wrong."""
        return self._run(lambda _: range(2, units), options)

    def run_until_caught(self, *options):
        """Like `run_job`, with one unit after another that the liar falsifies.

        One is not always enough: the client finishes a unit without a miner that is silent for a while.
        """

        def lies(view):
            def liar():
                return next(each.state for each in view().places if each.miner == self.liar.address)

            for sent, n in enumerate(range(3, 100 * PROBATION_UNITS, 100), 3):
                wait_for("the liar answers", lambda: liar() in ("ready", "banned"), SECONDS)
                if liar() == "banned":
                    return
                yield n
                wait_for(f"call {n} has a result", lambda sent=sent: view().done == sent, SECONDS)

        return self._run(lies, options)

    def _run(self, numbers, options):
        """Send two calls to open the job, and `numbers(view)` once its miners are final."""
        script, sent = file_with(self.user.home / "count.py", SCRIPT), []
        command = [*NORIA, "job", "run", script, "--map", "-", "--audit", "5%", "--budget", "100 NOR"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}

        def send(calls):
            for n in calls:
                sent.append(n)
                print(json.dumps({"n": n}), file=process.stdin, flush=True)

        with closing(self.user.journal()) as journal:
            earlier = len(journal.jobs(limit=-1))

            def view():
                return view_of(journal.jobs(limit=-1)[-1 - earlier])

            with subprocess.Popen([*command, *options], env=self.environment, text=True, **pipes) as process:
                try:
                    send(range(2))
                    self.await_final_miners(view)
                    send(numbers(view))
                    printed, _ = process.communicate(timeout=SECONDS)
                finally:
                    process.kill()
        assert process.returncode == 0
        results = [json.loads(line)["result"] for line in printed.splitlines()]
        return sum(result != n for n, result in zip(sent, results, strict=True))

    def await_final_miners(self, view):
        """A second draw would void the evidence against the liar."""

        def have_answered():
            answered = sum(each.state in ("ready", "banned") for each in view().places)
            return answered == len(self.market.network.nodes)

        wait_for("all miners have answered", have_answered, SECONDS)
        self.await_final_head()
        wait_for("the miners of the final draw have answered", have_answered, SECONDS)

    def await_final_head(self):
        head = int(call(self.node, "eth_blockNumber"), 16)
        wait_for(f"block {head} is final", lambda: final_number(self.node) >= head, SECONDS)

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

    def interrupted_disputes(self):
        """Yield each step with a dispute that has just reached it, and then kill that dispute.

        The jury does not wait for the client, so a restarted dispute may find that a step has passed.
        """
        steps = STEPS
        while steps:
            with self.disputing() as process:
                said = []
                for line in process.stderr:
                    said.append(line)
                    if reached := [step for step in steps if step in line]:
                        break
                else:
                    raise AssertionError(f"the dispute ended before {steps[0]!r}: {said}")
                print(line, end="")
                yield reached[-1], process
            steps = steps[steps.index(reached[-1]) + 1 :]

    def assert_compensated(self):
        """Check the story and the wallet's balance to the wei, and return the refund."""
        # Otherwise a reorganisation could move the conviction between two of these readings.
        self.await_final_head()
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
            case, head = await views.read_case(access, number), await access.finalised_number()
            logs = await access.logs([JOB_MARKET], [[ENDED_TOPIC]], case.asked_block, head)
        before, after = (
            int(call(self.node, "eth_getBalance", me, hex(n)), 16) for n in (case.asked_block - 1, head)
        )
        gain = after - before - sum(decode_event(log).refund for log in logs)
        for block in range(case.asked_block, head + 1):
            for receipt in call(self.node, "eth_getBlockReceipts", hex(block)):
                if receipt["from"].lower() == me:
                    gain += int(receipt["gasUsed"], 16) * int(receipt["effectiveGasPrice"], 16)
                    if any(
                        log["topics"][0][2:] == contract.Court.topic("Drawn").hex() for log in receipt["logs"]
                    ):
                        gain -= DRAW_GAS * case.gas_price
        return gain


def have_one_head(network):
    heads = [call(node, "eth_getBlockByNumber", "latest", False) for node in network.nodes]
    return len({head["hash"] for head in heads}) == 1 and int(heads[0]["number"], 16) > 0


@contextmanager
def victim_of(nodes, folder, fault="hundredth", parameters=None):
    """Yield the victim on a quick network, or on one of equal miners with these parameters."""
    runtime = python_runtime()
    # With a cold cache, jurors would compile while their phase runs out.
    for engine in FIRST, SECOND:
        asyncio.run(
            compile_program(ProgramSource(runtime.program_id, runtime.path), compiled_folder(), engine)
        )
    if parameters is None:
        network = make_quick_network(folder / "net", nodes)
    else:
        plan = NetworkPlan(nodes=nodes, units=1, workers=1, parameters=parameters)
        network = make_network(folder / "net", plan)
    market = Market(network, folder)
    try:
        market.start_dishonest(network.nodes[-1], fault)
        start_nodes(network, network.nodes[:-1])
        # Nodes that start apart build their own branches, and one that loses could take the funding with it.
        wait_for("the nodes have one head", lambda: have_one_head(network), SECONDS)
        yield Victim(market)
    finally:
        stop_nodes(network, network.nodes)
