"""Bulk reads of the system contracts' state after one block.

Sets of miners are integer bitfields: bit i is the miner with index i in `MinerRegistry`. The registry reuses
an index only after no counted vote or voting set refers to it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import takewhile
from typing import Any, Final, Protocol

from noria._core import CallResult
from noria.execution.contract import (
    ChainHub,
    Consensus,
    Contract,
    MinerRegistry,
    ReporterRegistry,
    WorkLedger,
)
from noria.primitives.errors import Error
from noria.primitives.types import Address, BlsPublicKey, Hash32

PAGE: Final = 256
"""Maximum rows that a contract returns per call."""
SINGLE_READS_MAX: Final = 16
"""Miners that a state reads one by one. A page is cheaper for each miner, so more lookups read all."""
GAS_CAP: Final = 1_000_000_000
"""Gas limit of a view call; more than the largest page needs."""
CHILDREN_MAX: Final = 1_024
"""Records that the search for a running child reads. Anybody can add more, and those count as running."""
_WORD: Final = 32


class ContractStateError(Error):
    """A system contract call failed: the state is not from a Noria chain, or the store is damaged."""


class StateReader(Protocol):
    """The part of `noria._core.Engine` that `ConsensusState` uses."""

    def call(self, block_hash: bytes, request: bytes, *, gas_cap: int) -> CallResult:
        """Run a call on the state after a block."""
        ...


@dataclass(frozen=True, slots=True)
class MinerState:
    """A registered miner (protocol 5.1)."""

    index: int
    address: Address
    bls_key: BlsPublicKey
    bond_wei: int
    """The bond, excluding unbonding amounts."""
    life_epoch: int
    """Epoch of registration or of the last `wake`."""
    jailed_until_epoch: int
    """First epoch in which the miner may propose and vote again; 0 if it was never jailed."""
    slashed_epoch: int | None
    """Epoch of its last full slash."""


@dataclass(frozen=True, slots=True)
class RandomnessState:
    """The lottery's randomness after a block (protocol 4.4)."""

    epoch: int
    eta: Hash32
    running: Hash32


@dataclass(frozen=True, slots=True)
class CheckpointState:
    """A chain's last block before an epoch (protocol 4.7)."""

    epoch: int
    root: Hash32


@dataclass(frozen=True, slots=True)
class TallyState:
    """The votes that a chain has included for one target (protocol 4.7)."""

    target: CheckpointState
    source: CheckpointState
    voting_epoch: int
    members: int
    """Bitfield of the voting set."""
    voted: int
    """Bitfield of the miners that have voted."""
    pair: tuple[int, int] | None = None
    """The source's rear and front epoch; `None` if the target's epoch began before the fork ``handover``."""
    rear_epoch: int | None = None
    """The rear epoch, unless it equals the front or is older than ``LEAK``."""

    @property
    def voting_epochs(self) -> tuple[int, ...]:
        """The epochs of the snapshots that this tally asks, oldest first."""
        return (self.voting_epoch,) if self.rear_epoch is None else (self.rear_epoch, self.voting_epoch)


def unpack_pair(word: int) -> tuple[int, int] | None:
    """Return the rear and the front epoch in a storage word of `Consensus`, or `None` if it is empty."""
    return divmod(word % 2**128, 2**64) if word else None


ClosedTallies = MutableMapping[tuple[int, Hash32], TallyState]
"""Closed tallies, keyed by their number n and the target root of tally n + 2."""


@dataclass(frozen=True, slots=True)
class CreditLine:
    """One entry of a miner's ledger (protocol 4.3)."""

    batch_root: Hash32
    epoch: int
    cumulative: int


@dataclass(frozen=True, slots=True)
class LocatedCredit:
    """The ledger entry that contains a position in a miner's cumulative credit."""

    line: int
    batch_root: Hash32
    epoch: int
    before: int
    cumulative: int


@dataclass(frozen=True, slots=True)
class CreditedBatch:
    """A credited batch's commitment (protocol 5.4)."""

    root: Hash32
    miner: Address
    job: int
    k: int
    first_index: int
    count: int
    fuel: int
    weight: int
    genesis: bool
    """Whether this is genesis work, whose receipts contain the origin instead of the genesis root."""
    void: bool
    """Whether the court has voided the batch."""


class ConsensusState:
    """The state after one block. It never changes, so this class caches its reads.

    Parameters
    ----------
    reader
        The chain's engine, or a cache in front of it.
    block_hash
        Hash of the block's execution payload.
    leak_epochs
        The inactivity window ``LEAK``, in epochs.
    closed
        Cache of tallies that accept no more votes, shared by a chain's states. The caller limits its size.

    Raises
    ------
    ContractStateError
        From any method, if a contract call fails.
    """

    def __init__(
        self,
        reader: StateReader,
        block_hash: bytes,
        leak_epochs: int,
        closed: ClosedTallies | None = None,
    ) -> None:
        self._closed: ClosedTallies = {} if closed is None else closed
        self._reader = reader
        self._block_hash = block_hash
        self._leak_epochs = leak_epochs
        self._single: dict[Address, MinerState | None] = {}
        self._lines: dict[Address, dict[int, CreditLine]] = {}

    # ------------------------------------------------------------ consensus

    @cached_property
    def genesis_root(self) -> Hash32:
        """Parent root of the first block; zero in the genesis state."""
        return Hash32(self._view(Consensus, "genesis_root"))

    @cached_property
    def has_wages(self) -> bool:
        """Whether the contracts are those of the fork ``wages``, which adds this view."""
        return self._call(Consensus, "is_asleep", 0).status == "success"

    @cached_property
    def randomness(self) -> RandomnessState:
        """The lottery's randomness."""
        epoch, eta, running = _words(self._view(Consensus, "randomness"))
        return RandomnessState(_integer(epoch), Hash32(eta), Hash32(running))

    @cached_property
    def justified(self) -> CheckpointState:
        """The highest justified checkpoint."""
        return self._finality[0]

    @cached_property
    def finalised(self) -> CheckpointState:
        """The highest final checkpoint."""
        return self._finality[1]

    @cached_property
    def justified_pair(self) -> tuple[int, int] | None:
        """The justified checkpoint's rear and front epoch, if it has a pair."""
        return self._pair("justified_pair")

    def _pair(self, function: str, *arguments: int) -> tuple[int, int] | None:
        if not self._has_pairs:
            return None
        return unpack_pair(_integer(self._view(Consensus, function, *arguments)))

    @cached_property
    def _has_pairs(self) -> bool:
        """Whether the contract is that of the fork ``handover``, which adds this view."""
        return self._call(Consensus, "justified_pair").status == "success"

    @cached_property
    def _finality(self) -> tuple[CheckpointState, CheckpointState]:
        words = _words(self._view(Consensus, "finality"))
        return _checkpoint(words[:2]), _checkpoint(words[2:])

    def snapshot_root(self, epoch: int) -> Hash32:
        """Return the root of an epoch's snapshot; zero if it is not stored."""
        return Hash32(self._view(Consensus, "snapshot_root", epoch))

    def prev_randao(self, block_number: int) -> Hash32:
        """Return prevRandao of one of the last 8192 blocks."""
        return Hash32(self._view(Consensus, "prev_randao", block_number))

    @cached_property
    def open_tallies(self) -> tuple[TallyState, ...]:
        """Tallies of the previous and the current epoch, which a child in the same epoch can add to."""
        epoch = self.randomness.epoch
        return tuple(tally for tally in self._tallies(2) if tally.target.epoch >= epoch - 1)

    @cached_property
    def voting_history(self) -> tuple[TallyState, ...]:
        """The tallies of the last ``LEAK`` epochs that had blocks, oldest first."""
        return self._tallies(self._leak_epochs)

    def _tallies(self, number: int) -> tuple[TallyState, ...]:
        count = _integer(self._view(Consensus, "ballots"))
        newest_first: list[TallyState] = []
        for n in range(count - 1, max(count - number, 0) - 1, -1):
            # Only the two latest tallies accept votes, so tally n is complete at the target of tally n + 2.
            closed = (n, newest_first[-2].target.root) if len(newest_first) >= 2 else None
            tally = self._closed.get(closed) if closed else None
            if tally is None:
                tally = self._tally(n)
                if closed:
                    self._closed[closed] = tally
            newest_first.append(tally)
        return tuple(reversed(newest_first))

    def _tally(self, n: int) -> TallyState:
        words = _words(self._view(Consensus, "tally", n))
        target = _checkpoint(words[0:2])
        pair = self._pair("tally_pair", n)
        rear, front = pair or (0, 0)
        asks_rear = rear < front and target.epoch - rear <= self._leak_epochs
        return TallyState(
            target=target,
            source=_checkpoint(words[2:4]),
            voting_epoch=_integer(words[4]),
            members=self._bits("members", n, self._set_words),
            voted=self._bits("voted", n, self._set_words),
            pair=pair,
            rear_epoch=rear if asks_rear else None,
        )

    @cached_property
    def inactive(self) -> int:
        """Bitfield of the inactive miners (protocol 4.3)."""
        return self._bits("asleep", self._set_words)

    def last_active_epoch(self, miner: MinerState) -> int:
        """Return the epoch of a miner's last included vote, registration or `wake` within ``LEAK`` epochs."""
        bit = 1 << miner.index
        voted = (tally.target.epoch for tally in reversed(self.voting_history) if tally.voted & bit)
        return max(miner.life_epoch, next(voted, 0))

    def voting_epochs_since(self, miner: MinerState, epoch: int) -> int:
        """Count a miner's epochs in the voting set after `epoch`; ``LEAK`` for an inactive miner."""
        bit = 1 << miner.index
        if self.inactive & bit:
            return self._leak_epochs
        later = takewhile(lambda tally: tally.target.epoch > epoch, reversed(self.voting_history))
        return sum(1 for tally in later if tally.members & bit)

    @cached_property
    def newly_inactive(self) -> int:
        """Bitfield of the active miners that missed their vote in each of the last ``LEAK`` epochs."""
        history = self.voting_history
        if len(history) < self._leak_epochs:
            return 0
        silent = ~self.inactive & ((1 << self._set_words * 256) - 1)
        for tally in history:
            silent &= tally.members & ~tally.voted
        oldest = history[0].target.epoch
        for miner in self.miners.values() if silent else ():
            if miner.life_epoch >= oldest:
                silent &= ~(1 << miner.index)
        return silent

    # ------------------------------------------------------------ miners

    @cached_property
    def miners(self) -> Mapping[Address, MinerState]:
        """Every registered miner, by address, in the order of their indices."""
        found = {}
        for first in range(0, self._indices, PAGE):
            number = min(PAGE, self._indices - first)
            answer = self._view(MinerRegistry, "rows", first, number)
            for index, row in enumerate(_rows(answer, 7), first):
                if any(row[0]):
                    miner = _miner(index, row)
                    found[miner.address] = miner
        return found

    def miner(self, address: Address) -> MinerState | None:
        """Return one registered miner. The first few lookups read single records instead of all."""
        if "miners" in self.__dict__ or len(self._single) >= SINGLE_READS_MAX:
            return self.miners.get(address)
        if address not in self._single:
            _, place, head, tail, bond, _, _, _, _, life, jailed, slashed = _words(
                self._view(MinerRegistry, "miner", address)
            )[:12]
            row = address.rjust(_WORD, b"\0"), head, tail, bond, life, jailed, slashed
            self._single[address] = _miner(_integer(place) - 1, row) if any(place) else None
        return self._single[address]

    def peer_id(self, address: Address) -> str:
        """Return the peer ID that a miner has registered; empty if there is none."""
        fields = MinerRegistry.decode("miner", self._view(MinerRegistry, "miner", address))
        return str(fields["peer_id"].decode(errors="replace"))

    @cached_property
    def has_reporters_or_children(self) -> bool:
        """Whether the chain has an oracle's reporter or a running child. A missing contract has none."""
        has_reporters = any(self._call(ReporterRegistry, "counts").output)
        children = _integer(self._call(ChainHub, "count").output)
        return has_reporters or children > CHILDREN_MAX or any(map(self._is_running, range(children, 0, -1)))

    def _is_running(self, child: int) -> bool:
        """Return whether a child has an operator or a pending batch. Only those have disputes."""
        fields = ChainHub.decode("children", self._view(ChainHub, "children", child))
        return any(fields["operator"]) or bool(fields["finalized"] < fields["batches"])

    @cached_property
    def _indices(self) -> int:
        return _integer(self._view(MinerRegistry, "indices"))

    @property
    def _set_words(self) -> int:
        return (self._indices + 255) // 256

    def index_bits(self, miners: Iterable[Address]) -> int:
        """Return the bitfield of these miners, omitting unregistered ones."""
        found = map(self.miner, miners)
        return sum({1 << miner.index for miner in found if miner is not None})

    # ------------------------------------------------------------ work

    @cached_property
    def floor_price_wei(self) -> int:
        """The floor price, in wei per fuel."""
        return _integer(self._view(WorkLedger, "floor_price"))

    def credit_windows(self, miners: Sequence[Address], first: int, last: int) -> list[tuple[int, int]]:
        """Return miners' cumulative credit before epoch `first` and at the end of epoch `last`, in fuel."""
        found = []
        for at in range(0, len(miners), PAGE):
            answer = self._view(WorkLedger, "windows", miners[at : at + PAGE], first, last)
            found += [(_integer(lo), _integer(hi)) for lo, hi in _rows(answer, 2)]
        return found

    def credits_until(self, miners: Sequence[Address], epochs: Sequence[int]) -> list[int]:
        """Return each miner's cumulative credit at the end of the corresponding epoch, in fuel."""
        found = []
        for at in range(0, len(miners), PAGE):
            answer = self._view(WorkLedger, "credits_until", miners[at : at + PAGE], epochs[at : at + PAGE])
            found += [_integer(credit) for [credit] in _rows(answer, 1)]
        return found

    def credits(self, miner: Address) -> Sequence[CreditLine]:
        """Return a miner's ledger, oldest first. Entries load on access."""
        return _Ledger(self, miner, _integer(self._view(WorkLedger, "entry_count", miner)))

    def credit_line(self, miner: Address, line: int) -> CreditLine:
        """Return one entry of a miner's ledger, and cache its whole page."""
        lines = self._lines.setdefault(miner, {})
        if line not in lines:
            first = line // PAGE * PAGE
            answer = self._view(WorkLedger, "entries", miner, first, PAGE)
            for number, (root, epoch, cumulative) in enumerate(_rows(answer, 3), first):
                lines[number] = CreditLine(Hash32(root), _integer(epoch), _integer(cumulative))
        return lines[line]

    def locate(self, miner: Address, position: int) -> LocatedCredit | None:
        """Return the entry that contains a position in a miner's credit; `None` beyond the end."""
        result = self._call(WorkLedger, "locate", miner, position)
        if result.status != "success":
            return None
        line, root, epoch, before, cumulative = _words(result.output)
        return LocatedCredit(
            _integer(line), Hash32(root), _integer(epoch), _integer(before), _integer(cumulative)
        )

    def batch(self, miner: Address, root: Hash32) -> CreditedBatch | None:
        """Return a batch that was credited to a miner."""
        words = _words(self._view(WorkLedger, "batch", miner, root))
        job, k, first_index, count, fuel, weight, genesis, void, known = map(_integer, words[1:])
        if not known:
            return None
        return CreditedBatch(
            root=root,
            miner=miner,
            job=job,
            k=k,
            first_index=first_index,
            count=count,
            fuel=fuel,
            weight=weight,
            genesis=bool(genesis),
            void=bool(void),
        )

    # ------------------------------------------------------------ calls

    def _bits(self, function: str, *arguments: int) -> int:
        words = _rows(self._view(Consensus, function, *arguments), 1)
        return int.from_bytes(b"".join(word for [word] in reversed(words)), "big")

    def _view(self, contract: Contract, function: str, *arguments: object) -> bytes:
        result = self._call(contract, function, *arguments)
        if result.status != "success" or not result.output:
            raise ContractStateError(
                f"contract 0x{contract.address.hex()} does not answer {contract.function(function).signature}"
                f" after block 0x{self._block_hash.hex()}: {result.error or result.status}"
            )
        return result.output

    def _call(self, contract: Contract, function: str, *arguments: object) -> CallResult:
        request = b'{"to":"0x%b","data":"0x%b"}' % (
            contract.address.hex().encode(),
            (contract.function(function).selector + _encode(arguments)).hex().encode(),
        )
        return self._reader.call(self._block_hash, request, gas_cap=GAS_CAP)


class _Ledger(Sequence[CreditLine]):
    """A miner's credit ledger, loaded one page at a time."""

    def __init__(self, state: ConsensusState, miner: Address, length: int) -> None:
        self._state = state
        self._miner = miner
        self._length = length

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, line: Any) -> Any:
        if isinstance(line, slice):
            return [self[i] for i in range(*line.indices(self._length))]
        if not -self._length <= line < self._length:
            raise IndexError(f"line {line} of {self._length}")
        return self._state.credit_line(self._miner, line % self._length)


def _miner(index: int, row: Sequence[bytes]) -> MinerState:
    miner, bls_head, bls_tail, bond, life, jailed_until, slashed = row
    return MinerState(
        index=index,
        address=Address(miner[12:]),
        bls_key=BlsPublicKey(bls_head + bls_tail[:16]),
        bond_wei=_integer(bond),
        life_epoch=_integer(life),
        jailed_until_epoch=_integer(jailed_until),
        slashed_epoch=_integer(slashed) - 1 if any(slashed) else None,
    )


def _encode(arguments: Sequence[Any]) -> bytes:
    """Encode addresses, hashes, integers and lists of them. The general ABI encoder is too slow."""
    head = []
    tail = b""
    for value in arguments:
        if isinstance(value, bytes | int):
            head.append(value)
        else:
            head.append(_WORD * len(arguments) + len(tail))
            tail += _plain_words([len(value), *value])
    return _plain_words(head) + tail


def _plain_words(arguments: Iterable[Any]) -> bytes:
    return b"".join(
        value.rjust(_WORD, b"\0") if isinstance(value, bytes) else value.to_bytes(_WORD, "big")
        for value in arguments
    )


def _integer(word: bytes) -> int:
    return int.from_bytes(word, "big")


def _checkpoint(words: Sequence[bytes]) -> CheckpointState:
    return CheckpointState(_integer(words[0]), Hash32(words[1]))


def _words(answer: bytes) -> list[bytes]:
    return [answer[at : at + _WORD] for at in range(0, len(answer), _WORD)]


def _rows(answer: bytes, width: int) -> list[list[bytes]]:
    """Split an ABI-encoded dynamic array (offset, count, words) into rows of `width` words."""
    words = _words(answer)[2:]
    return [words[at : at + width] for at in range(0, len(words), width)]
