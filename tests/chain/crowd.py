"""Many miners with full ledgers on a few real nodes, in virtual time. A fifth of the miners is offline."""

import asyncio
import json
import time
from collections import Counter
from dataclasses import dataclass, field, fields, replace

from noria.chain.validator.duties import ValidatorDuties
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.consensus.lottery import eta_for, vrf_message, wins
from noria.consensus.slots import vote_slot
from noria.consensus.votes.vote_leader import leader_deadline
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.spec.genesis import GenesisMiner, possession_message
from noria.execution.spec.genesis_storage import _Words
from noria.execution.system_contracts import SETTLEMENT, WORK_LEDGER
from noria.primitives.hashes import blake3
from tests.chain.harness import FakeKey, fast_network, key
from tests.consensus.world import address

CREDIT = 10**6
_PAID_AND_CREDITED = 3 << 253


class WithLedgers(ChainSpec):
    """A genesis in which each miner has a paid batch in every epoch of the first window."""

    def engine_json(self):
        genesis = json.loads(ChainSpec.engine_json(self))
        ledger, settlement = _Words("WorkLedger"), _Words("Settlement")
        epochs = self.parameters.window_epochs
        for miner in (each.address for each in self.miners):
            roots, marks, epoch_marks = (
                ledger.slot(name, miner) for name in ("_roots", "_marks", "_epoch_marks")
            )
            ledger._slots = ledger._slots | {"roots": roots, "marks": marks, "epochs": epoch_marks}
            for line in range(epochs):
                root, total = blake3(miner + line.to_bytes(4)), (line + 1) * CREDIT
                pair = ledger.slot("marks", line // 2)
                ledger.put(ledger.slot("roots", line), root)
                ledger.put(pair, ledger.get(pair) | (line << 96 | total) << 128 * (line % 2))
                ledger.put(ledger.slot("epochs", line), line << 128 | total)
                batch = line + 1 | 1 << 96 | CREDIT << 109 | _PAID_AND_CREDITED
                settlement.put(settlement.slot("_batches", miner, root), batch)
            head = epochs | epochs << 64 | epochs * CREDIT << 128 | epochs - 1 << 224
            ledger.put(ledger.slot("_heads", miner), head)
        for contract, words in (WORK_LEDGER, ledger), (SETTLEMENT, settlement):
            storage = genesis["alloc"]["0x" + contract.hex()]["storage"]
            storage |= {"0x" + slot.hex(): "0x" + value.hex() for slot, value in words.finished().items()}
        return json.dumps(genesis).encode()


class UnsavedRecord(SlashingProtection):
    """A signing record that stays in memory, because hundreds of miners would share one disk."""

    def _write(self, record, vote):
        self.record, self.last_vote = record, vote


@dataclass
class Epoch:
    """What happened in one epoch. Times are CPU seconds."""

    epoch: int
    final_epoch: int = 0
    """The lowest among the nodes, at the epoch's end."""
    snapshot_seconds: float = 0.0
    first_block_seconds: float = 0.0
    later_block_seconds: list[float] = field(default_factory=list)
    votes_by_slot: Counter[int] = field(default_factory=Counter)


class Crowd:
    """Runs the duties of all online miners. Only the winners of a slot are asked to propose."""

    def __init__(self, folder, parameters, miners, nodes=2):
        self.network = network = fast_network(folder, 0, parameters=parameters)
        self.online = [number for number in range(miners) if number % 5]
        self.nodes, self.epoch, self.duties = nodes, parameters.window_epochs, {}
        origin = network.spec.origin
        registered = tuple(
            GenesisMiner(
                address=address(number),
                bls_key=key(number).public_key,
                proof_of_possession=key(number).sign(
                    possession_message(origin, address(number), key(number).public_key)
                ),
                peer_id=b"peer",
                capacity=0,
                ask_price=1,
                bond=parameters.bond_min_wei,
            )
            for number in range(miners)
        )
        spec = replace(network.spec, miners=registered, forks=FORKS_AT_GENESIS)
        network.spec = WithLedgers(**{each.name: getattr(spec, each.name) for each in fields(spec)})

    async def start(self):
        """Start the nodes at the end of the ledgers' last epoch."""
        network, parameters = self.network, self.network.spec.parameters
        await asyncio.sleep((self.epoch * parameters.epoch_slots - 0.5) * parameters.slot_seconds)
        for place in range(self.nodes):
            node = await network.add(mines=False)
            node.chain.snapshot = self._timed(node.chain.snapshot)
            for number in self.online[place :: self.nodes]:
                miner, signer = address(number), FakeKey(number)
                record = UnsavedRecord(node.folder / f"record{number}", node.chain.rules.genesis_root, miner)
                duties = ValidatorDuties(node.chain, node.operations, miner, signer, record)
                self.duties.setdefault(node, {})[miner] = duties, signer

    def _timed(self, compute):
        def snapshot(epoch):
            begun = time.process_time()
            found = compute(epoch)
            self.seen.snapshot_seconds = max(self.seen.snapshot_seconds, time.process_time() - begun)
            return found

        return snapshot

    async def run_epoch(self):
        """Run one epoch and return its record."""
        parameters, loop = self.network.spec.parameters, asyncio.get_running_loop()
        self.seen = seen = Epoch(self.epoch)
        first = self.epoch * parameters.epoch_slots
        for slot in range(first, first + parameters.epoch_slots):
            await asyncio.sleep(slot * parameters.slot_seconds + 0.001 - loop.time())
            for node in self.duties:
                await self._vote(node, slot)
                await self._propose(node, slot)
        await asyncio.sleep(parameters.slot_seconds / 2)
        seen.final_epoch = min(node.chain.tree.final.epoch for node in self.duties)
        self.epoch += 1
        return seen

    async def _vote(self, node, slot):
        parameters = node.chain.rules.parameters
        turns = -(-len(self.network.spec.miners) // 256)
        # The first epochs count as a stall, in which some miners wait for a leader that may be offline.
        is_deadline = slot == leader_deadline(parameters, self.epoch)
        if 0 <= slot - vote_slot(parameters, self.epoch) < turns or is_deadline:
            for duties, _ in self.duties[node].values():
                if await duties.vote(slot):
                    self.seen.votes_by_slot[slot % parameters.epoch_slots] += 1

    async def _propose(self, node, slot):
        chain, rules = node.chain, node.chain.rules
        head = chain.head
        snapshot = chain.tree.snapshot(head.root, self.epoch)
        message = vrf_message(rules.genesis_root, eta_for(head.state.randomness, self.epoch), slot)
        for miner, (duties, signer) in self.duties[node].items():
            row = snapshot.row(miner)
            if row and wins(rules.parameters, signer.sign(message), row.weight, snapshot.total_weight):
                begun = time.process_time()
                assert await duties.propose(slot), duties.status
                seconds = time.process_time() - begun
                if head.state.randomness.epoch < self.epoch:
                    self.seen.first_block_seconds = max(self.seen.first_block_seconds, seconds)
                else:
                    self.seen.later_block_seconds.append(seconds)
                return

    async def heal(self):
        """End a partition."""
        self.network.partition()
        for node in self.duties:
            for other in self.network.others(node):
                await node.catch_up(other)
