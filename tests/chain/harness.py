"""In-process consensus networks with real engines, stores and work, virtual time and partitions."""

from __future__ import annotations

import asyncio
import dataclasses
import functools
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, ClassVar

from noria._core import Engine, Sandbox
from noria.chain.certificates.work_archive import WorkArchive, archived_unit
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.genesis_work import GenesisBatch
from noria.chain.operation_pool import OperationPool
from noria.chain.pruning import Retention
from noria.chain.recovery import open_chain
from noria.chain.validation_outcome import ValidationOutcome
from noria.chain.validator.duties import ValidatorDuties, first_unsigned
from noria.chain.validator.owner_word import word_file
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.consensus.blocks import Block, decode_block, make_block
from noria.consensus.sent_block import SentBlock, encode_sent_block
from noria.consensus.signatures import BLS, SignatureScheme
from noria.consensus.validity import Accepted
from noria.execution.accounts import dev_accounts
from noria.execution.chain import ExecutionChain
from noria.execution.consensus_state import ConsensusState
from noria.execution.spec.chain_spec import ChainSpec, dev_spec
from noria.execution.spec.forks import FORKS, WAGES
from noria.execution.spec.genesis import GenesisMiner, origin_root, possession_message
from noria.execution.spec.parameters import DEVNET, ChainParameters
from noria.primitives import rlp
from noria.primitives.hashes import blake3
from noria.primitives.keys import BlsSecretKey
from noria.primitives.types import NOR, Address, BlsPublicKey, BlsSignature, Hash32, Wei
from noria.work.units.batches import build_batch
from noria.work.units.ids import ProgramId, blob_id, program_id, unit_id
from noria.work.units.receipts import Receipt, status_of
from noria.work.workers import Outcome
from tests.consensus.world import FAKE
from tests.genesis_variant import chain_name
from tests.work.modules import SPIN, turns

NAME = chain_name("drawn")
GENESIS_SECONDS = 1_800_000_000
PROGRAM = program_id(SPIN)
PARAMETERS = dataclasses.replace(DEVNET, bond_per_weight_wei=4_000 * NOR // 10**9)
UNITS = 24


@functools.cache
def key(number: int) -> BlsSecretKey:
    return BlsSecretKey.from_seed(blake3(b"drawn chain" + number.to_bytes(8, "big")))


@functools.cache
def addresses() -> tuple[Address, ...]:
    return tuple(account.address for account in dev_accounts())


def address(number: int) -> Address:
    """Return a development account, or an account without money beyond the last one."""
    if number < len(addresses()):
        return addresses()[number]
    return Address(blake3(b"miner %d" % number)[:20])


class Machine:
    """Runs units in this process. Engines listed in `broken` return wrong results."""

    _outcomes: ClassVar[dict[tuple[str, bytes, int], Outcome]] = {}
    """Units are deterministic, so each engine runs a unit only once per process."""

    def __init__(self, cache: Path) -> None:
        self._sandboxes = {engine: Sandbox(cache, engine) for engine in ("wasmtime", "pulley")}
        self.runs: list[tuple[str, bytes]] = []
        self.broken: set[str] = set()

    def at_once(self, input: bytes, fuel_limit: int, engine: str = "wasmtime") -> Outcome:
        self.runs.append((engine, input))
        unit = engine, input, fuel_limit
        if unit not in self._outcomes:
            found = self._sandboxes[engine].load(SPIN).run(input, fuel_limit)
            self._outcomes[unit] = Outcome(
                status_of(found.status), found.output, found.log, found.fuel, 0.001
            )
        outcome = self._outcomes[unit]
        return (
            dataclasses.replace(outcome, output=outcome.output + b"?") if engine in self.broken else outcome
        )

    async def run(self, program: ProgramId, input: bytes, fuel_limit: int, *, priority: int = 0) -> Outcome:
        assert program == PROGRAM
        return self.at_once(input, fuel_limit)

    async def confirm(self, program: ProgramId, input: bytes, fuel_limit: int) -> Outcome:
        return self.at_once(input, fuel_limit, "pulley")


def units_of(number: int, count: int = UNITS) -> list[bytes]:
    """Inputs of a miner's units, different ones for each miner."""
    return [turns(20_000 + 1_000 * number + index) for index in range(count)]


def claims_another_output(index: int, outcome: Outcome) -> Outcome:
    """Falsify the output of a unit."""
    return dataclasses.replace(outcome, output=b"what it did not compute")


def genesis_batch(
    machine: Machine, number: int, origin: Hash32, claim: Callable[[int, Outcome], Outcome] | None = None
) -> GenesisBatch:
    """Run a miner's genesis units. `claim` can falsify their results."""
    limit, receipts, inputs = 10**7, [], units_of(number)
    for index, data in enumerate(inputs):
        outcome = machine.at_once(data, limit)
        if claim is not None:
            outcome = claim(index, outcome)
        receipts.append(
            Receipt(
                genesis_root=origin,
                job=number,
                k=0,
                miner=address(number),
                index=index,
                unit_id=unit_id(PROGRAM, blob_id(data), limit),
                output_id=blob_id(outcome.output),
                status=outcome.status,
                fuel=outcome.fuel,
                weight=outcome.fuel,
            )
        )
    units = tuple(archived_unit(PROGRAM, data, limit) for data in inputs)
    return GenesisBatch(build_batch(receipts), units, tuple(inputs))


class Network:
    """A set of nodes and the message delays between them."""

    def __init__(
        self,
        folder: Path,
        miners: int = 4,
        *,
        scheme: SignatureScheme = BLS,
        signer: Callable[[int], Any] = key,
        parameters: ChainParameters = PARAMETERS,
        grant: int = 10**6,
        liars: dict[int, Callable[[int, Outcome], Outcome]] | None = None,
        genesis_seconds: int = GENESIS_SECONDS,
    ) -> None:
        self.folder, self.scheme, self.signer, self.genesis_seconds = folder, scheme, signer, genesis_seconds
        self.machine = Machine(folder / "compiled")
        base = dev_spec(addresses(), genesis_seconds)
        origin = origin_root(NAME, base.chain_id, base.timestamp)
        self.batches = [
            genesis_batch(self.machine, number, origin, (liars or {}).get(number)) for number in range(miners)
        ]
        self.spec: ChainSpec = dataclasses.replace(
            base,
            name=NAME,
            parameters=parameters,
            programs=(PROGRAM,),
            miners=tuple(
                GenesisMiner(
                    address=address(number),
                    bls_key=BlsPublicKey(key(number).public_key),
                    proof_of_possession=key(number).sign(
                        possession_message(origin, address(number), key(number).public_key)
                    ),
                    peer_id=b"peer%d" % number,
                    capacity=1000,
                    ask_price=1,
                    bond=Wei(4_000 * NOR),
                    grant=grant,
                )
                for number in range(miners)
            ),
            genesis_work=tuple(batch.entry for batch in self.batches),
            reward_vault=Wei(1_000 * NOR),
        )
        self.delay = 0.05
        self.retention: dict[int, Retention] = {}
        """The nodes that prune, by number."""
        self.nodes: list[Node] = []
        self.cut: set[frozenset[int]] = set()

    def wall(self) -> float:
        return self.genesis_seconds + asyncio.get_running_loop().time()

    async def add(
        self, number: int | None = None, *, mines: bool = True, name: str = "", lag: float = 0.0
    ) -> Node:
        """Start a node that runs miner ``number``. Its clock is ``lag`` seconds late."""
        node = Node(self, len(self.nodes) if number is None else number, mines, name, lag)
        self.nodes.append(node)
        await node.start()
        return node

    async def stop(self) -> None:
        for node in self.nodes:
            await node.stop()

    async def run_to(self, slot: int) -> None:
        """Let time pass until shortly before the end of a slot."""
        await asyncio.sleep(slot + 0.9 - asyncio.get_running_loop().time())

    async def run_until(self, done: Callable[[], object], slots: int = 400) -> None:
        """Advance slot by slot until a condition holds, because the lottery decides when it will."""
        first = int(asyncio.get_running_loop().time())
        for slot in range(first, first + slots):
            await self.run_to(slot)
            if done():
                return
        raise AssertionError(f"not within {slots} slots")

    def others(self, node: Node) -> Iterable[Node]:
        return [
            other
            for other in self.nodes
            if other is not node and other.running and frozenset((node.number, other.number)) not in self.cut
        ]

    def partition(self, *groups: Sequence[int]) -> None:
        """Cut every link between the groups. Without groups, heal the partition."""
        self.cut = {
            frozenset((a, b))
            for i, group in enumerate(groups)
            for other in groups[i + 1 :]
            for a in group
            for b in other
        }


class Node:
    """A node without a transport: its messages reach other nodes as function calls."""

    chain: ConsensusChain
    operations: OperationPool
    miner: ValidatorDuties | None

    def __init__(self, network: Network, number: int, mines: bool, name: str = "", lag: float = 0.0) -> None:
        self.network, self.number, self.mines, self.lag = network, number, mines, lag
        self.folder = network.folder / (name or f"node{number}")
        self.running = False
        self.said: list[tuple[str, bytes]] = []
        self.findings: list[ValidationOutcome] = []
        self.mute = False
        self.wrap: Callable[[Engine], Any] = lambda engine: engine
        self.ready: Callable[[], object] = lambda: None
        self.is_synced: Callable[[], bool] = lambda: True
        self._tasks: set[asyncio.Task[Any]] = set()

    def wall(self) -> float:
        return self.network.wall() - self.lag

    async def start(self) -> None:
        network = self.network
        self.folder.mkdir(exist_ok=True)
        self.engine = self.wrap(Engine(str(self.folder / "engine"), network.spec.engine_json(), sync=False))
        self.execution = ExecutionChain(self.engine, network.spec, clock=self.wall)
        await self.execution.start()
        self.chain = await open_chain(
            self.execution,
            self.folder / "blocks.sqlite",
            wall=self.wall,
            runner=network.machine,
            scheme=network.scheme,
            durable=False,
            retention=network.retention.get(self.number),
        )
        self.operations = OperationPool(self.chain)
        self.operations.publisher = self
        self.chain.request_missing_block = self.fetch
        self.miner = None
        await self.chain.start()
        if self.mines:
            self.work = WorkArchive(self.folder / "work", durable=False)
            batch = network.batches[self.number]
            if not self.work.roots():
                batch.keep(self.work)
            self.journal = SlashingProtection(
                self.folder / "journal",
                self.chain.rules.genesis_root,
                address(self.number),
                new_from=first_unsigned(self.chain),
            )
            self.ready()
            self.miner = ValidatorDuties(
                self.chain,
                self.operations,
                address(self.number),
                network.signer(self.number),
                self.journal,
                work=self.work,
                is_synced=lambda: self.is_synced(),
            )
            self.chain.spawn(self.miner.run())
        self.running = True

    async def stop(self) -> None:
        if not self.running:
            return
        self.running = False
        await self.chain.stop()
        await self.execution.stop()
        for task in list(self._tasks):
            task.cancel()
        self.chain.store.close()
        self.engine.close()

    def give_word(self) -> None:
        """Do what `noria miner resume-signing` does, by this node's clock."""
        word_file(self.journal.path).write_text(str(self.wall()))

    # ------------------------------------------------------------ messages and requests

    def publish_block(self, data: bytes) -> None:
        self._say("block", data)

    def publish_vote(self, data: bytes) -> None:
        self._say("vote", data)

    def publish_evidence(self, data: bytes) -> None:
        self._say("evidence", data)

    def publish_alarm(self, data: bytes) -> None:
        self._say("alarm", data)

    def _say(self, kind: str, data: bytes) -> None:
        self.said.append((kind, data))
        if not self.mute:
            self._pass_on(kind, data)

    def _pass_on(self, kind: str, data: bytes) -> None:
        for other in self.network.others(self):
            self._spawn(other.hear(kind, data, self))

    async def hear(self, kind: str, data: bytes, source: Node) -> None:
        await asyncio.sleep(self.network.delay)
        if not self.running:
            return
        chain, operations = self.chain, self.operations
        validate = {
            "block": chain.process_gossip_block,
            "vote": operations.process_gossip_vote,
            "evidence": operations.process_gossip_evidence,
            "alarm": operations.process_gossip_alarm,
        }[kind]
        outcome = await validate(data, str(source.number))
        self.findings.append(outcome)
        if isinstance(outcome, Accepted) and self.running:
            self._pass_on(kind, data)

    def fetch(self, root: Hash32, source: str) -> None:
        self._spawn(self._fetch(root))

    async def _fetch(self, root: Hash32) -> None:
        await asyncio.sleep(2 * self.network.delay)
        for other in self.network.others(self):
            body = other.chain.block_by_root(root)
            if body is not None and self.running:
                await self.chain.import_block(
                    encode_sent_block(SentBlock(body.block, body.input)), str(other.number)
                )
                return

    async def catch_up(self, other: Node) -> None:
        """Import the missing blocks of another node's chain in order, like `noria.node.sync.service`.

        Parent lookups alone cannot close a gap longer than the import queue's limit per sender.
        """
        for block in chain_of(other):
            root = block.root(self.chain.rules.genesis_root)
            if self.chain.knows(root):
                continue
            if other.chain.block_by_root(root) is None:
                # The other node has reorganised: start again on its new chain.
                return await self.catch_up(other)
            await self.chain.import_block(sent(other, root), str(other.number))
        return None

    def _spawn(self, work: Any) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


class FakeKey:
    """A miner's key for the fake signature scheme, with the real public key."""

    def __init__(self, number: int) -> None:
        self.public_key = BlsPublicKey(key(number).public_key)

    def sign(self, message: bytes) -> BlsSignature:
        return FAKE.sign(self.public_key, message)


def with_wages(spec: ChainSpec, time: int) -> ChainSpec:
    """The specification with ``wages`` at a time, and the earlier forks from genesis."""
    earlier = list(FORKS)[: list(FORKS).index(WAGES)]
    return dataclasses.replace(spec, forks=(*((name, 0) for name in earlier), (WAGES, time)))


def fast_network(folder: Path, miners: int = 4, **options: Any) -> Network:
    """A network whose signatures cost nothing."""
    return Network(folder, miners, scheme=FAKE, signer=FakeKey, **options)


async def running(network: Network, nodes: int | None = None) -> Network:
    """The network with all its miners' nodes started."""
    for _ in range(len(network.batches) if nodes is None else nodes):
        await network.add()
    return network


def stop_sampling(node: Node) -> None:
    """Make a node check a certificate only after an alarm, or if its proposer is an offender."""
    node.chain.checker._budget.drawn = lambda *arguments: False


def heads(network: Network) -> set[Hash32]:
    return {node.chain.head.root for node in network.nodes if node.running}


def final_roots(node: Node) -> list[Hash32]:
    """The roots of a node's final blocks, from the first one on."""
    found: list[Hash32] = []
    while part := node.chain.store.final_range(len(found) + 1, 1024):
        found += [block.root for block in part]
    return found


def agree(network: Network) -> bool:
    """Whether no two nodes have different final blocks."""
    longest = max((final_roots(node) for node in network.nodes if node.running), key=len)
    return all(
        final_roots(node) == longest[: len(final_roots(node))] for node in network.nodes if node.running
    )


def chain_of(node: Node, root: Hash32 | None = None) -> list[Block]:
    """The blocks of a node's chain, oldest first."""
    found = []
    root = root or node.chain.head.root
    while (body := node.chain.block_by_root(root)) is not None:
        found.append(decode_block(body.block))
        root = found[-1].header.parent_root
    return found[::-1]


def sent(node: Node, root: Hash32) -> bytes:
    """A stored block in its wire encoding."""
    body = node.chain.block_by_root(root)
    assert body is not None
    return encode_sent_block(SentBlock(body.block, body.input))


def with_payload_header(block: Block, field: int, value: bytes) -> Block:
    """A block of the same proposer for the same slot, whose payload's header differs; unsigned."""
    decoded = rlp.decode(block.payload, max_bytes=16 << 20)
    assert isinstance(decoded, list)
    header, *rest = decoded
    assert isinstance(header, list)
    return make_block(
        slot=block.header.slot,
        parent_root=block.header.parent_root,
        proposer=block.header.proposer,
        vrf_proof=block.header.vrf_proof,
        certificate=block.shown,
        votes=block.votes,
        evidence=block.evidence,
        payload=rlp.encode([[*header[:field], value, *header[field + 1 :]], *rest]),
        signature=BlsSignature(bytes(96)),
    )


def state_of(node: Node) -> ConsensusState:
    """The contracts' state after a node's head."""
    view = node.chain.tree.view(node.chain.head.root)
    assert view is not None
    return view.state.contracts
