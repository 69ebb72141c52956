"""Who earns the blocks under a mixed load, with the main network's amounts and decayed grants.

    python -m benchmarks.chain.work_decides [--seconds 368] [--quick] [--record]

It needs `noria runtime install python-science`. Four real nodes mine, and two of them get twice the jobs.

A job starts every 5.3 s and names two miners. Miners 1 and 2 get two jobs for each one of miners 3 and 4. The
kinds take turns: short Python calls, one call above U_MAX, NumPy, a private job, and a small random model
behind `noria model serve`. The others use `Executor` with two replicas. Only these values differ from the
main network's:

- Slots last 1 s, and F is 2/3, which gives enough blocks to tell twice from equal.
- EPOCH and T_CLOSE are 16, WINDOW and LEAK 4, and GRANT_EPOCHS 2, for a short run.
- BOND_PER_WEIGHT is scaled, so that the bond still covers twice a busy miner's window.
- The grants are scaled, so that they still decay to 4 % of the planned weight.

The targets are that work earns at least 90 % of the blocks, and that each miner's blocks lie within four
standard deviations of its share of the payments. That share comes from the contracts' `Paid` events, not from
the snapshots. Only one of a slot's winners keeps its block, and a miner never competes with itself, so twice
the weight should give about 2.1 times the blocks among four miners. A busy machine runs fewer jobs than
planned, which raises the grants' share.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import math
import os
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.mixed_load import JOB_FUEL, KINDS, MODEL, MODEL_SIZE
from benchmarks.report import Table, publish
from noria.account.providers.rpc_access import RpcAccess
from noria.account.wallet import open_wallet
from noria.bindings.access import EventLog
from noria.bindings.market.events import Committed, Credited, Opened, Paid, decode_event
from noria.consensus.weight import bond_weight_limit
from noria.execution.spec.chain_spec import ChainSpec, GenesisAccount
from noria.execution.spec.parameters import DEVNET, MAINNET_GRANT_FUEL, mainnet_parameters
from noria.execution.system_contracts import JOB_MARKET, SETTLEMENT, WORK_LEDGER
from noria.inference.models.store import ModelStore
from noria.node.devnet.creation import DEV_FUNDS, NetworkPlan, make_network
from noria.node.devnet.layout import Network
from noria.node.devnet.processes import NodeLauncher, stop_nodes
from noria.primitives.hexes import format_data
from noria.primitives.types import NOR, Address
from tests.inference.tiny_model import install_tiny
from tests.node.networks import assert_same_final_history, call, wait_for, wait_for_final
from tests.node.quiet import SIGMAS, Expected, final_blocks

MAIN: Final = mainnet_parameters()
MACHINE_WINDOW_FUEL: Final = 8 * 2 * 10**10 * MAIN.window_epochs * MAIN.epoch_slots * MAIN.slot_seconds
GRANTS_PER_WORK: Final = 10 * MAINNET_GRANT_FUEL / (1_000 * MACHINE_WINDOW_FUEL / 2)
"""Ten founders and 1,000 half-busy machines of eight cores, as protocol 9 assumes."""

EPOCH_SLOTS: Final = 16
WINDOW_EPOCHS: Final = 4
JOB_SECONDS: Final = EPOCH_SLOTS / 3
"""The time between two jobs."""
OPEN_JOBS_MAX: Final = 8
"""On a busy machine, the next job waits. The miners then have less work than the grants assume."""
PAIRS: Final = (slice(0, 2), slice(0, 2), slice(2, 4))
"""The miners of successive jobs. Each of the first two stands for a fully busy machine."""
BUSY_WINDOW_FUEL: Final = 2 * WINDOW_EPOCHS * JOB_FUEL
GRANT_FUEL: Final = round(GRANTS_PER_WORK * BUSY_WINDOW_FUEL * 3 / 4)
PARAMETERS: Final = replace(
    MAIN,
    slot_seconds=1,
    win_numerator=DEVNET.win_numerator,
    epoch_slots=EPOCH_SLOTS,
    window_epochs=WINDOW_EPOCHS,
    leak_epochs=WINDOW_EPOCHS,
    grant_epochs=2,
    close_blocks=16,
    bond_per_weight_wei=MAIN.bond_per_weight_wei * MACHINE_WINDOW_FUEL // BUSY_WINDOW_FUEL,
)
FIRST_EPOCH: Final = WINDOW_EPOCHS + 3
"""The first epoch whose window holds only work from the running load. The grants have decayed by then."""
WAIT_SECONDS: Final = 180.0
WORK_SHARE_MIN: Final = 0.9
FORMS: Final = {"unit": "a unit that nodes repeat", "batch": "another paid batch", "grant": "a grant"}


@dataclass(frozen=True, slots=True)
class Batch:
    """A paid batch, according to the contracts' events."""

    kind: str
    miner: str
    job: int
    epoch: int
    paid_wei: int
    credit: int


@dataclass(frozen=True, slots=True)
class Won:
    """A final block. `batch` is None unless its certificate names a job and batch that paid its proposer."""

    miner: str
    form: str
    batch: Batch | None


@contextmanager
def scaled_network(folder: Path, requesters: Sequence[Address]) -> Iterator[Network]:
    """Run four miners with `PARAMETERS` and `GRANT_FUEL`, which a local network would fit to its genesis."""
    with NodeLauncher() as launcher:
        network = make_network(folder, NetworkPlan(units=1, parameters=PARAMETERS, science=True))
        spec = ChainSpec.load(network.spec)
        spec = replace(
            spec,
            parameters=PARAMETERS,
            miners=tuple(replace(miner, grant=GRANT_FUEL) for miner in spec.miners),
            alloc=dict(spec.alloc) | dict.fromkeys(requesters, GenesisAccount(balance=DEV_FUNDS)),
        )
        network.spec.write_bytes(spec.to_json())
        try:
            launcher.start(network, network.nodes)
            for node in network.nodes:
                wait_for(f"{node.name} starts", partial(call, node, "noria_weights"), WAIT_SECONDS)
            yield network
        finally:
            stop_nodes(network, network.nodes, limit_seconds=10)


def apply_load(network: Network, wallets: dict[str, Path], epochs: range) -> str:
    """Start jobs while they count for `epochs`, and describe the load."""
    order = zip(itertools.cycle(KINDS), itertools.cycle(PAIRS))
    jobs: list[Future[None]] = []
    work, begun = 0, time.monotonic()
    with ThreadPoolExecutor(OPEN_JOBS_MAX) as pool:
        for turn in itertools.count():
            time.sleep(max(0, begun + turn * JOB_SECONDS - time.monotonic()))
            weights = call(network.nodes[0], "noria_weights")
            work = max(work, *(row["work"] for row in weights["miners"]))
            done = len([job.result() for job in jobs if job.done()])
            print(f"epoch {weights['epoch']} of {epochs[-1]}: {done} of {len(jobs)} jobs", file=sys.stderr)
            if weights["epoch"] >= epochs[-1] - 1:
                break
            if len(jobs) - done < OPEN_JOBS_MAX:
                kind, pair = next(order)
                miners = [node.address for node in network.nodes[pair]]
                jobs.append(pool.submit(KINDS[kind], network, wallets[kind], miners))
    done = len([job.result() for job in jobs])
    use = percent(work, bond_weight_limit(PARAMETERS, PARAMETERS.bond_min_wei))
    return f"The machine ran {done} of {turn} planned jobs. A miner's work reached at most {use} of its cap."


async def market_logs(url: str, last: int) -> list[EventLog]:
    async with RpcAccess(url) as access:
        return await access.logs([JOB_MARKET, SETTLEMENT, WORK_LEDGER], [], 1, last)


def read_chain(network: Network, kinds: dict[Address, str], epochs: range) -> tuple[list[Batch], list[Won]]:
    """Return all final batches, and the blocks of these epochs. Each requester has one kind of job."""
    node = network.nodes[0]
    blocks = final_blocks(node)
    logs = asyncio.run(market_logs(node.rpc_url, len(blocks)))
    events = [(decode_event(log), blocks[log.block_number - 1]["slot"] // EPOCH_SLOTS) for log in logs]
    jobs = {event.job: kinds[event.requester] for event, _ in events if isinstance(event, Opened)}
    paid = {event.root: event.amount for event, _ in events if isinstance(event, Paid)}
    credit = {event.root: event.credit for event, _ in events if isinstance(event, Credited)}
    batches = {
        format_data(it.root): Batch(
            jobs[it.job], format_data(it.miner), it.job, epoch, paid[it.root], credit.get(it.root, 0)
        )
        for it, epoch in events
        if isinstance(it, Committed)
    }
    won = []
    for block in blocks:
        if block["slot"] // EPOCH_SLOTS in epochs:
            shown = call(node, "noria_getCertificate", block["root"])
            batch = shown["batch"] and batches.get(shown["batch"]["root"])
            is_own = batch and (str(batch.job), batch.miner) == (shown["batch"]["job"], shown["proposer"])
            won.append(Won(shown["proposer"], shown["earnedBy"], batch if is_own else None))
    return list(batches.values()), won


def expected_blocks(
    miners: set[str], batches: Sequence[Batch], won: Sequence[Won], epochs: range
) -> Expected:
    """Compare the miners' blocks with their share of the payments in the windows of these epochs."""
    paid: Counter[bool] = Counter()
    for epoch, batch in itertools.product(epochs, batches):
        if epoch - 2 - WINDOW_EPOCHS < batch.epoch <= epoch - 2:
            paid[batch.miner in miners] += batch.paid_wei
    share = paid[True] / paid.total()
    found = sum(block.miner in miners for block in won)
    return Expected(found, len(won) * share, math.sqrt(len(won) * share * (1 - share)))


def percent(part: float, whole: float) -> str:
    return f"{100 * part / whole:.1f} %"


def form_table(won: Sequence[Won]) -> Table:
    forms = Counter(block.form for block in won)
    rows = [(name, str(forms[form]), percent(forms[form], len(won))) for form, name in FORMS.items()]
    return Table("Blocks by certificate", ("earned by", "blocks", "share"), rows)


def kind_table(batches: Sequence[Batch], won: Sequence[Won]) -> Table:
    rows = []
    for kind in KINDS:
        own = [batch for batch in batches if batch.kind == kind]
        credit = sum(batch.credit for batch in own)
        share = percent(credit, sum(batch.credit for batch in batches))
        paid = f"{sum(batch.paid_wei for batch in own) / NOR:.4f}"
        forms = Counter(block.form for block in won if block.batch and block.batch.kind == kind)
        rows.append((kind, paid, f"{credit / 1e9:,.0f}", share, str(forms["unit"]), str(forms["batch"])))
    columns = ("", "paid, NOR", "credit, 10^9", "share", "blocks with a unit", "other blocks")
    return Table("Credit by kind of job", columns, rows)


def miner_table(made: dict[str, Expected], blocks: int) -> Table:
    rows = [
        (
            name,
            percent(each.expected, blocks),
            f"{each.found:.0f}",
            f"{each.expected:.1f}",
            f"{(each.found - each.expected) / each.sigma:+.1f}",
        )
        for name, each in made.items()
    ]
    return Table("Blocks by miner", ("", "paid work", "blocks", "expected", "standard deviations"), rows)


def report(
    miners: Sequence[str], batches: Sequence[Batch], won: Sequence[Won], epochs: range
) -> tuple[list[Table], list[str]]:
    """Return the tables, and the notes that judge them."""
    made = {f"miner {at}": expected_blocks({each}, batches, won, epochs) for at, each in enumerate(miners, 1)}
    made["miners 1 and 2"] = busy = expected_blocks(set(miners[PAIRS[0]]), batches, won, epochs)
    by_work = [block for block in won if block.form != "grant"]
    named = sum(block.batch is not None for block in by_work)
    # The distance between the two hypotheses, which says whether the run is long enough.
    power = (busy.expected - len(won) / 2) / busy.sigma
    targets = {
        f"at least {100 * WORK_SHARE_MIN:.0f} % of blocks by work": len(by_work) >= WORK_SHARE_MIN * len(won),
        "blocks in proportion to paid work": all(each.holds for each in made.values()),
        "enough blocks to tell twice from equal": power > SIGMAS,
        "credit for every kind of job": {batch.kind for batch in batches if batch.credit} == set(KINDS),
        "credit for every batch": all(batch.credit for batch in batches),
        "a job behind every block by work": named == len(by_work),
    }
    missed = "; ".join(name for name, is_met in targets.items() if not is_met)
    notes = [
        f"Work earned {percent(len(by_work), len(won))} of {len(won)} final blocks, and {named} of these "
        f"{len(by_work)} name a job and batch that paid their proposer. Miners 1 and 2 had "
        f"{busy.expected / (len(won) - busy.expected):.2f} times the others' paid work and "
        f"{busy.found / max(1, len(won) - busy.found):.2f} times their blocks. Equal shares would lie "
        f"{power:.1f} standard deviations from the expected number.",
        f"Targets missed: {missed}." if missed else "All targets met.",
    ]
    return [form_table(won), kind_table(batches, won), miner_table(made, len(won))], notes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=int, default=368, help="time in which blocks count")
    parser.add_argument("--quick", action="store_true", help="count two epochs, too few for the targets")
    parser.add_argument("--record", action="store_true", help="write the results to benchmarks/results")
    options = parser.parse_args()
    epochs = range(FIRST_EPOCH, FIRST_EPOCH + max(2, 0 if options.quick else options.seconds // EPOCH_SLOTS))
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home, NORIA_MODELS=f"{home}/models")
        install_tiny(ModelStore(), MODEL, **MODEL_SIZE)
        wallets = {kind: Path(home, kind) for kind in KINDS}
        kinds = {open_wallet(folder).address: kind for kind, folder in wallets.items()}
        with scaled_network(Path(home, "network"), list(kinds)) as network:
            load = apply_load(network, wallets, epochs)
            wait_for_final(network, epochs.stop, WAIT_SECONDS)
            assert_same_final_history(network.nodes)
            batches, won = read_chain(network, kinds, epochs)
    tables, notes = report([node.address.lower() for node in network.nodes], batches, won, epochs)
    method = f"{load} The blocks of epochs {epochs[0]} to {epochs[-1]} count."
    publish("work_decides", tables, [method, *notes], record=options.record)


if __name__ == "__main__":
    main()
