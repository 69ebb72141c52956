"""The cartel: miners that share one node, hear everything at once, and sign nothing that is slashable."""

import itertools
from collections import Counter
from dataclasses import dataclass, field

from noria._core import BlockAttributes
from noria.chain.blocks.tree import KnownBlock
from noria.chain.certificates.work_archive import WorkArchive
from noria.chain.validator.duties import ValidatorDuties
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.chain.vote_pool import VotePool
from noria.consensus.blocks import encode_block
from noria.consensus.fork_choice import ancestors, descends
from noria.consensus.lottery import after_block, eta_for, tie_break, vrf_message, wins
from noria.consensus.sent_block import SentBlock, encode_sent_block
from noria.consensus.slots import slot_start_seconds
from noria.consensus.validity import Accepted
from noria.consensus.votes import messages as votes
from noria.consensus.votes.finality import enter_epoch
from noria.consensus.votes.voting import due_tally
from tests.chain import harness
from tests.simulation.cartel.genesis import EPOCH, PARAMETERS, members_of
from tests.simulation.cartel.steps import Build, Founders
from tests.simulation.kernel.trace import now, say

EARLY_SECONDS = 0.49
"""Nodes accept a block up to half a second before its slot."""
FORK_DEPTH_MAX = 12
GROUND_WINS_MAX = 5
"""The cartel tries every subset of so many wins, to choose a seed."""


@dataclass(eq=False)
class Member:
    """One of the cartel's miners."""

    number: int
    key: harness.FakeKey
    duties: ValidatorDuties
    has_lied: bool = False
    used_slots: set[int] = field(default_factory=set)
    signed: list[votes.Vote] = field(default_factory=list)

    def sign(self, genesis_root: bytes, vote: votes.Vote) -> votes.SignedVote | None:
        """Sign a vote, unless that would be slashable."""
        if vote not in self.signed:
            if any(_conflict(vote, earlier) for earlier in self.signed):
                return None
            self.signed.append(vote)
        signature = self.key.sign(votes.vote_message(genesis_root, vote))
        return votes.SignedVote(vote, harness.address(self.number), signature)


def _conflict(one: votes.Vote, other: votes.Vote) -> bool:
    sources = one.source.epoch - other.source.epoch
    targets = one.target.epoch - other.target.epoch
    return targets == 0 or sources * targets < 0


@dataclass(frozen=True)
class Win:
    slot: int
    member: Member
    proof: bytes


class Cartel(harness.Node):
    """Its node keeps every branch, checks no certificate and relays nothing."""

    def __init__(self, network: harness.Network, founders: Founders, keys: list) -> None:
        super().__init__(network, members_of(founders)[0], mines=False)
        self._honest = list(network.nodes)
        self._founders = founders
        self._keys = keys
        self._overheard: dict[votes.SignedVote, None] = {}
        self._unsent: dict[bytes, bytes] = {}
        self._private: KnownBlock | None = None
        self.lies: dict[bytes, float] = {}
        """The roots of its false blocks, with the seconds that their units run."""
        self._next_mismatch = 0.0

    async def start(self) -> None:
        await super().start()

        async def keep_every_branch() -> None:
            pass

        self.chain.update_head = keep_every_branch
        self.chain.checker.submit = lambda *_: None
        self._members = []
        for number, key in zip(members_of(self._founders), self._keys, strict=True):
            work = WorkArchive(self.folder / f"work{number}", durable=False)
            self.network.batches[number].keep(work)
            miner = harness.address(number)
            journal = self.folder / f"journal{number}"
            unused = SlashingProtection(journal, self.chain.rules.genesis_root, miner, new_from=None)
            duties = ValidatorDuties(self.chain, self.operations, miner, key, unused, work=work)
            self._members.append(Member(number, key, duties))

    async def hear(self, kind: str, data: bytes, source: harness.Node) -> None:
        if kind == "block":
            await self.chain.import_block(data)
        elif kind == "vote":
            self._overheard[votes.decode_signed_vote(data)] = None

    # ------------------------------------------------------------ steps

    async def build(self, step: Build) -> None:
        tip, slots = self._place(step)
        made = 0
        for slot in slots:
            win = self._win(tip, slot)
            if made < step.blocks and win and (child := await self._make(tip, win, step)):
                tip = child
                made += 1
        if made and step.to:
            self._publish(tip.root, step.to)
        elif made:
            self._private = tip

    async def ambush(self, aim: float, to: tuple[int, ...]) -> None:
        slot = int(now() + EARLY_SECONDS)
        head = self._head_line()[0]
        win = self._win(head, slot) if head.node.slot < slot and now() > self._next_mismatch else None
        # Nodes hold the blocks of a key that they have caught.
        if win is None or win.member.has_lied:
            return
        mismatch = (slot // EPOCH + 1) * EPOCH + aim
        block = await self._make(head, win, Build(at=now(), lie_seconds=round(mismatch - now(), 2)))
        self._publish(block.root, to)
        if win.member.has_lied:
            self._next_mismatch = mismatch

    def publish_private(self, keep: int, to: tuple[int, ...]) -> None:
        if self._private is None:
            return
        for node in itertools.islice(ancestors(self.chain.tree.nodes, self._private.root), keep, keep + 1):
            self._publish(node.root, to)
        if not keep:
            self._private = None

    def vote(self, like: int, to: tuple[int, ...]) -> None:
        head = self._honest[like].chain.head
        epoch = max(int(now()), head.node.slot) // EPOCH
        tally = due_tally(
            PARAMETERS,
            head.root,
            head.node.slot,
            head.state.finality,
            epoch,
            handover_epoch=self.chain.rules.handover_epoch,
        )
        for vote in self._own_votes([tally] if tally else []):
            self._send("vote", votes.encode_signed_vote(vote), to)

    # ------------------------------------------------------------ where to build

    def _head_line(self) -> list[KnownBlock]:
        """Return the honest head and its nearest ancestors, newest first."""
        tree = self.chain.tree
        public = self._honest[0].chain
        # The cartel's node may still be importing the honest head.
        head = next(node for node in ancestors(public.tree.nodes, public.head.root) if node.root in tree)
        nodes = itertools.islice(ancestors(tree.nodes, head.root), FORK_DEPTH_MAX)
        return [tree.get(node.root) for node in nodes]

    def _place(self, step: Build) -> tuple[KnownBlock, list[int] | range]:
        """Return the first parent, and the slots to build in."""
        tree = self.chain.tree
        line = self._head_line()
        head = line[0]
        if step.on == "race":
            forks = [(base, self._wins_after(base)) for base in reversed(line)]
            return next(
                ((base, _slots(won)) for base, won in forks if _overtakes(line, base, won)), (line[0], [])
            )
        if step.on == "seed":
            return self._best_seed(line)
        if step.on == "target":
            counts = Counter(vote.vote.target for vote in self._overheard)
            targets = sorted(counts, key=lambda each: (each.epoch, counts[each]), reverse=True)
            left = [
                each
                for each in targets
                if each.root in tree and not descends(tree.nodes, head.root, each.root)
            ]
            if step.back >= len(left):
                return line[0], []
            target = left[step.back]
            return tree.get(target.root), _slots_from(target.epoch * EPOCH)
        base = (
            self._private if step.on == "private" and self._private else line[min(step.back, len(line) - 1)]
        )
        return base, _slots_from(base.node.slot + 1)

    def _best_seed(self, line: list[KnownBlock]) -> tuple[KnownBlock, list[int]]:
        """Choose the fork and the wins that take the head, and bring the most wins in the next epoch."""
        epoch = int(now() + EARLY_SECONDS) // EPOCH + 1
        choices = [(line[0], ())]
        for base in line[:GROUND_WINS_MAX]:
            won = self._wins_after(base)[:GROUND_WINS_MAX]
            subsets = (each for size in range(len(won)) for each in itertools.combinations(won, size + 1))
            choices += [(base, subset) for subset in subsets if _overtakes(line, base, subset)]
        snapshot = self.chain.tree.snapshot(line[0].root, epoch - 1)

        def luck(choice: tuple[KnownBlock, tuple[Win, ...]]) -> int:
            randomness = choice[0].state.randomness
            for win in choice[1]:
                randomness = after_block(PARAMETERS, randomness, win.slot, win.proof)
            slots = range(epoch * EPOCH, (epoch + 1) * EPOCH)
            return sum(self._draw(snapshot, eta_for(randomness, epoch), slot) is not None for slot in slots)

        base, won = max(choices, key=luck)
        return base, _slots(won)

    def _wins_after(self, base: KnownBlock) -> list[Win]:
        return [win for slot in _slots_from(base.node.slot + 1) if (win := self._win(base, slot))]

    def _win(self, parent: KnownBlock, slot: int) -> Win | None:
        snapshot = self.chain.tree.snapshot(parent.root, slot // EPOCH)
        return self._draw(snapshot, eta_for(parent.state.randomness, slot // EPOCH), slot)

    def _draw(self, snapshot, eta: bytes, slot: int) -> Win | None:
        for member in self._members:
            row = snapshot.row(harness.address(member.number))
            proof = member.key.sign(vrf_message(self.chain.rules.genesis_root, eta, slot))
            if (
                row
                and slot not in member.used_slots
                and wins(PARAMETERS, proof, row.weight, snapshot.total_weight)
            ):
                return Win(slot, member, proof)
        return None

    # ------------------------------------------------------------ blocks and votes

    async def _make(self, parent: KnownBlock, win: Win, step: Build) -> KnownBlock | None:
        """Make a block with the honest miner's own code, but for any parent and any past slot."""
        chain = self.chain
        self.operations.votes = self._votes_for(parent, win.slot, step)
        plan = win.member.duties._plan(chain.tree.view(parent.root), win.slot)
        is_false = plan.input in harness.units_of(win.member.number)[: self._founders.false_units]
        seconds = step.lie_seconds if is_false else step.true_seconds
        if seconds is None:
            return None
        seconds = self.network.machine.seconds.setdefault(plan.input, seconds)
        attributes = BlockAttributes(
            timestamp=slot_start_seconds(PARAMETERS, chain.rules.genesis_seconds, win.slot),
            fee_recipient=harness.address(win.member.number),
            prev_randao=plan.start.prev_randao,
            parent_beacon_block_root=parent.root,
            gas_limit=chain.execution.spec.gas_limit,
            extra_data=b"",
            system_calls=plan.start.calls(),
        )
        async with chain.lock:
            await chain.execution.switch_to(parent.payload_hash)
            built = await chain.execution.build(attributes, deadline_seconds=1)
        block, state = win.member.duties._signed(plan, built.rlp())
        win.member.used_slots.add(win.slot)
        data = self._unsent[state.root] = encode_sent_block(SentBlock(encode_block(block), plan.input))
        assert await chain.import_block(data) == Accepted()
        if is_false:
            self.lies[state.root] = seconds
            win.member.has_lied = True
        say(
            f"the cartel makes the {'false' if is_false else 'true'} block {state.root.hex()[:6]} for slot"
            f" {win.slot} on slot {parent.node.slot}; it runs for {seconds} s, and has justified epoch"
            f" {state.finality.justified.epoch}"
        )
        return chain.tree.get(state.root)

    def _votes_for(self, parent: KnownBlock, slot: int, step: Build) -> VotePool:
        epochs = parent.node.slot // EPOCH, slot // EPOCH
        tallies = enter_epoch(
            PARAMETERS,
            parent.state.finality,
            parent.root,
            *epochs,
            handover_epoch=self.chain.rules.handover_epoch,
        ).tallies
        countable = [tally.vote for tally in tallies]
        chosen = [vote for vote in self._overheard if step.honest_votes and vote.vote in countable]
        pool = VotePool()
        for vote in chosen + self._own_votes(tallies if step.own_votes else []):
            pool.add(vote, counts=True)
        return pool

    def _own_votes(self, tallies) -> list[votes.SignedVote]:
        root = self.chain.rules.genesis_root
        return [
            vote for tally in tallies for member in self._members if (vote := member.sign(root, tally.vote))
        ]

    def _publish(self, root: bytes, to: tuple[int, ...]) -> None:
        roots = [node.root for node in ancestors(self.chain.tree.nodes, root) if node.root in self._unsent]
        if roots:
            say(f"the cartel sends {len(roots)} blocks up to {root.hex()[:6]} to {to}")
        for each in reversed(roots):
            self._send("block", self._unsent.pop(each), to)

    def _send(self, kind: str, data: bytes, to: tuple[int, ...]) -> None:
        for number in to:
            self._spawn(self._honest[number].hear(kind, data, self))


def _slots_from(first: int) -> range:
    return range(first, int(now() + EARLY_SECONDS) + 1)


def _slots(won) -> list[int]:
    return [win.slot for win in won]


def _overtakes(line: list[KnownBlock], base: KnownBlock, won) -> bool:
    """Return whether these wins on `base` beat the head's chain, which `line` lists newest first."""
    depth = line.index(base)
    if depth and len(won) == depth:
        return tie_break(won[0].proof) < line[depth - 1].node.tie
    return len(won) > depth
