"""What children's payments cost the main chain, with real operators and contracts in simulated time.

The operators execute every payment, and choose, commit and finalise their batches as they always do. Two
things are replaced. This module applies their rule of pacing, because they would wait in real time. And the
keepers sign without executing, which the hub cannot tell.
"""

from __future__ import annotations

import asyncio
import random
import tempfile
import zlib
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import Final, NamedTuple

from benchmarks.children.customers import PAYERS, arrivals, payers, payments
from benchmarks.rpc.client import MINED_SECONDS, NodeFailed
from benchmarks.rpc.traffic import DEV_KEY, GWEI, TRANSFER_GAS, address, key, sign_fee_market
from noria.bindings.access import ChainAccess
from noria.childchain.hub import calls
from noria.childchain.hub.events import Committed, Finalized, Kept, decode_event
from noria.childchain.hub.keepers import NamedKeeper, Roster, summarise_blocks
from noria.childchain.hub.limits import RATE_MAX
from noria.childchain.hub.prices import WORK_PER_BLOCK
from noria.childchain.hub.views import read_committee
from noria.childchain.keepers.proposals import decode_proposal
from noria.childchain.node.service import ChildConfig, ChildNode, open_child
from noria.childchain.operator.pacing import Pacing
from noria.childchain.operator.policy import COMMIT_SECONDS, CONFIRMATIONS, Policy
from noria.execution.hub_extract import HubExtract
from noria.execution.mempool.intrinsic import TOKEN_FLOOR_GAS
from noria.execution.spec.chain_spec import DEV_GAS_LIMIT
from noria.execution.spec.hub_parameters import MAIN_HUB
from noria.execution.spec.parameters import mainnet_parameters
from noria.execution.system_contracts import CHAIN_HUB
from noria.node.logs import configure_logging
from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, ZERO_HASH
from tests.childchain.parent import LocalParent, local_parent

MAIN: Final = mainnet_parameters()
BLOCK_SECONDS: Final = MAIN.slot_seconds * MAIN.win_denominator // MAIN.win_numerator
GAS_PER_SECOND: Final = DEV_GAS_LIMIT / 2 / BLOCK_SECONDS
"""The main network's gas target, which is half of each block."""
MAIN_RATE: Final = GAS_PER_SECOND / TRANSFER_GAS
BUILD_SECONDS: Final = 0.003
"""A fast build lets few requests overlap, which makes the smallest and so the costliest blocks."""
WARM_UP_SECONDS: Final = 60
"""The pacing starts so much earlier, because its first burst of small blocks does not recur."""
KEEPERS: Final = {f"keeper{index}": PrivateKey(key("keeper", index)) for index in range(5)}
ROSTER: Final = Roster(4, tuple(NamedKeeper(each.address, url) for url, each in KEEPERS.items()))


class Demand(NamedTuple):
    """Each of the `children` gets `rate` payments a second for `seconds`."""

    rate: int
    seconds: int
    children: int = 1
    is_kept: bool = False

    @property
    def payments(self) -> int:
        return self.rate * self.seconds * self.children


ORDINARY: Final = Demand(20, 600)
KEPT: Final = Demand(900, COMMIT_SECONDS, children=8, is_kept=True)


class Cost(NamedTuple):
    """The mean cost of one final payment."""

    gas: float
    stored_bytes: float
    """What each main-chain node keeps for ever."""
    work: float
    """What the hub counts against the child's rate."""
    compressible_gas: float


@dataclass(frozen=True, slots=True)
class BlindKeeper:
    """A keeper's RPC that signs any batch."""

    access: ChainAccess
    url: str

    async def ask(self, method: str, encoded: str, signature: str, *, kind: type) -> str:
        proposal = decode_proposal(parse_data(encoded))
        committee = await read_committee(self.access, proposal.batch.child)
        digest = committee.batch_digest(proposal.batch, summarise_blocks(proposal.blocks))
        return format_data(KEEPERS[self.url].sign(digest))


def simulate(demand: Demand, seed: int = 0) -> Cost:
    """Return the cost, or raise `NodeFailed` unless every payment gets a block at once and becomes final."""
    configure_logging("warning")
    with tempfile.TemporaryDirectory() as folder:
        return asyncio.run(_simulate(Path(folder), demand, random.Random(seed)))


async def _simulate(folder: Path, demand: Demand, draw: random.Random) -> Cost:
    hub = replace(MAIN_HUB, block_seconds=0)
    async with local_parent(folder / "main", hub) as parent, AsyncExitStack() as stack:
        nodes = [await _start(stack, parent, folder, demand.is_kept, n + 1) for n in range(demand.children)]
        await _finalise(parent, nodes)
        # A new anchor ends a batch. With this lag, operators take one each minute, the most that they do.
        parent.finality_lag = CONFIRMATIONS
        await parent.mine(CONFIRMATIONS)
        first = parent.chain.head.number + 1
        await _serve(parent, nodes, demand, draw)
        await _finalise(parent, nodes)
        return await _cost(parent, first, demand)


async def _start(
    stack: AsyncExitStack, parent: LocalParent, folder: Path, is_kept: bool, child: int
) -> ChildNode:
    """Create a child, open its operator, and give each payer 1 NOR."""
    owner = parent.keys[child]
    creation = calls.create_kept_call(RATE_MAX, ROSTER) if is_kept else calls.create_call(RATE_MAX)
    await parent.transact(owner, creation, MAIN_HUB.bond_min_wei)
    money = 2 * PAYERS * NOR
    deposit = calls.deposit_call(child, address(DEV_KEY), money, ROSTER.hash if is_kept else ZERO_HASH)
    await parent.transact(owner, deposit, money + NOR)
    config = ChildConfig(
        child=child,
        folder=folder / str(child),
        key=owner,
        policy=replace(Policy.of(MAIN_HUB.force_seconds, price=GWEI), block_seconds=0),
        clock=lambda: parent.chain.now,
        directory=SimpleNamespace(given=(), named=lambda url, **_: BlindKeeper(parent.access, url)),
    )
    node = await stack.enter_async_context(open_child(parent.access, config))
    stack.push_async_callback(stop_tasks, [asyncio.create_task(node.operator.sequencer.run())])
    await _commit_due(node)
    fields = {"chain_id": node.chain.engine.chain_id, "value": NOR, "gas_limit": TRANSFER_GAS}
    gifts = (sign_fee_market(DEV_KEY, nonce=nonce, to=to, **fields) for nonce, to in enumerate(payers()))
    while raws := list(islice(gifts, 100)):
        await _submit(node, raws)
    return node


async def _serve(
    parent: LocalParent, nodes: Sequence[ChildNode], demand: Demand, draw: random.Random
) -> None:
    blocks = defaultdict(list)
    for node in nodes:
        signed = payments(node.chain.engine.chain_id, draw)
        for time, size in _paced_blocks(demand, draw):
            blocks[min(int(time), demand.seconds - 1)].append((node, islice(signed, size)))
    # A block for each commit would put the clock forward, and the operators would think their children quiet.
    parent.chain.set_mining(automine=False)
    start = parent.now() + 1
    for second in range(demand.seconds):
        parent.wait_until(start + second)
        if second % BLOCK_SECONDS == 0:
            await _mine_commits(parent, nodes)
        for node, raws in blocks[second]:
            await _submit(node, list(raws))
        for node in nodes:
            await node.step()
    await _mine_commits(parent, nodes)
    parent.chain.set_mining(automine=True)


async def _mine_commits(parent: LocalParent, nodes: Sequence[ChildNode]) -> None:
    """Mine a block once the commits under way have arrived, and let their operators notice it."""
    sending = {node.sender.address: task for node in nodes if (task := node.operator.committer.sending)}
    async with asyncio.timeout(MINED_SECONDS):
        for owner, task in sending.items():
            while not task.done() and owner not in parent.chain.mempool.senders():
                await asyncio.sleep(0.01)
    await parent.mine()
    if sending:
        # An operator's second commit can miss the block, and then gets the next.
        await asyncio.wait(sending.values(), timeout=BLOCK_SECONDS)


def _paced_blocks(demand: Demand, draw: random.Random) -> Iterator[tuple[float, int]]:
    """Yield each block's time and its number of payments."""
    coming = deque(time - WARM_UP_SECONDS for time in arrivals(demand.rate, WARM_UP_SECONDS, draw))
    coming += arrivals(demand.rate, demand.seconds, draw)
    pacing = Pacing()
    now = coming[0]
    while coming:
        waiting: list[float] = []
        while coming and (not waiting or coming[0] <= now + pacing.delay(now, len(waiting))):
            waiting.append(coming.popleft())
            now = max(now, waiting[-1])
        now += pacing.delay(now, len(waiting)) + BUILD_SECONDS
        if len(waiting) > 1 or (coming and coming[0] < now):
            pacing.record_overlap()
        pacing.record_block(now)
        if size := sum(time >= 0 for time in waiting):
            yield now, size


async def _submit(node: ChildNode, raws: list[bytes]) -> None:
    for outcome in await node.submit(raws):
        if not isinstance(outcome, bytes):
            raise NodeFailed(f"the operator has refused a payment: {outcome}")
    if len(node.chain.mempool):
        raise NodeFailed(f"a payment has got no block: {node.operator.sequencer.paused}")


async def _commit_due(node: ChildNode) -> None:
    committer = node.operator.committer
    await node.step()
    while committer.sending is not None:
        await committer.sending
        if committer.problem is not None:
            raise NodeFailed(committer.problem)
        await node.step()


async def _finalise(parent: LocalParent, nodes: Sequence[ChildNode]) -> None:
    await parent.advance(COMMIT_SECONDS + BLOCK_SECONDS)
    for node in nodes:
        await _commit_due(node)
    await parent.advance(MAIN_HUB.window_seconds)
    for node in nodes:
        await node.follower.settle()
    await parent.mine(parent.finality_lag)
    for node in nodes:
        await _commit_due(node)
        if node.finalized() != node.chain.head.hash:
            raise NodeFailed(f"child {node.config.child} has blocks that are not final")


async def _cost(parent: LocalParent, first: int, demand: Demand) -> Cost:
    """Add up the main chain's blocks with calls to the hub, from block `first` on."""
    engine = parent.chain.engine
    logs = await parent.access.logs([CHAIN_HUB], [], first, engine.head.number)
    compressible = 0
    summaries = []
    for log in logs:
        match decode_event(log):
            case Kept(summary=summary):
                summaries.append(summary)
            case Committed(blocks=blocks) if not demand.is_kept:
                summaries.append(summarise_blocks(blocks))
                compressible += _data_gas(blocks) - _data_gas(zlib.compress(blocks))
            case Finalized():
                pass
            case other:
                raise NodeFailed(f"the hub has logged an unexpected {type(other).__name__}")
    numbers = {log.block_number for log in logs}
    gas = sum(engine.header(engine.canonical_hash(number)).gas_used for number in numbers)
    stored = sum(len(HubExtract.read(engine, number).pack()) for number in numbers)
    if sum(each.work for each in summaries) != demand.payments * TRANSFER_GAS:
        raise NodeFailed("the batches do not hold exactly the payments")
    work = sum(each.work + each.count * WORK_PER_BLOCK for each in summaries)
    return Cost(*(total / demand.payments for total in (gas, stored, work, compressible)))


def _data_gas(data: bytes) -> int:
    return TOKEN_FLOOR_GAS * (4 * len(data) - 3 * data.count(0))
