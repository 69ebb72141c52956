"""Signed observations (EIP-712), and the reports that carry a quorum of them to the hub."""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Self

from noria.execution.spec.parameters import BASIS_POINTS
from noria.oracle.terms import DEFAULT_SPREAD, SIGNERS_MAX
from noria.primitives.errors import Error
from noria.primitives.hashes import keccak256
from noria.primitives.keys import InvalidKey, PrivateKey, recover_address
from noria.primitives.types import ZERO_HASH, Address, Hash32

_DOMAIN: Final = b"".join(
    map(keccak256, (b"EIP712Domain(string name,string version,bytes32 salt)", b"Noria Oracle", b"1"))
)
_OBSERVATION_TYPE: Final = keccak256(b"Observation(bytes32 question,uint64 time,int256 value,bytes32 record)")
_SEAT_TYPE: Final = keccak256(b"Seat(address miner)")
_HEAD: Final = struct.Struct(">QI32s")
_CURVE_ORDER: Final = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141


class InvalidReport(Error, ValueError):
    """A report or an observation is malformed, or the hub would not count it."""


def quorum(signers: int) -> int:
    """Return M, the number of observations in a report: more than two thirds of the signers."""
    return 2 * signers // 3 + 1


OBSERVATION_BYTES: Final = 128
REPORT_BYTES_MAX: Final = _HEAD.size + quorum(SIGNERS_MAX) * OBSERVATION_BYTES


def is_number(value: int) -> bool:
    """Return whether a value fits 192 bits. Other values are hashes of texts or errors."""
    return -(2**191) <= value < 2**191


def text_value(text: bytes) -> int:
    """Return the value that stands for a text."""
    return int.from_bytes(keccak256(b"noria/text/1" + text), signed=True)


def error_value(reason: bytes) -> int:
    """Return the value that stands for an error. The hub refuses an empty reason."""
    return int.from_bytes(keccak256(b"noria/error/1" + reason), signed=True)


def within_spread(values: Sequence[int], spread: int) -> bool:
    """Return whether values agree: numbers within `spread` basis points or one unit, and hashes exactly."""
    low = min(values)
    high = max(values)
    if not (is_number(low) and is_number(high)):
        return low == high
    return high - low <= max(1, min(abs(low), abs(high)) * spread // BASIS_POINTS)


@dataclass(frozen=True, slots=True)
class Observation:
    """The value that one signer saw at `time`, in Unix seconds. `record` names the pages behind it."""

    question: Hash32
    time: int
    value: int
    record: Hash32 = ZERO_HASH

    def digest(self, genesis_root: Hash32) -> Hash32:
        """Return the hash to sign on the main chain with this genesis root."""
        numbers = self.time.to_bytes(32) + self.value.to_bytes(32, signed=True)
        return _digest(genesis_root, _OBSERVATION_TYPE + self.question + numbers + self.record)

    def sign(self, genesis_root: Hash32, key: PrivateKey) -> SignedObservation:
        """Sign the observation. A reporter that signs two values for a question and time loses its bond."""
        return SignedObservation(self.value, self.record, _sign(key, self.digest(genesis_root)))


@dataclass(frozen=True, slots=True)
class SignedObservation:
    """An observation without its question and time. The signature has EIP-2098's 64 bytes."""

    value: int
    record: Hash32
    signature: bytes

    def signer(self, genesis_root: Hash32, question: Hash32, time: int) -> Address:
        """Recover the signer as the hub does; raise `InvalidReport` if no key fits."""
        digest = Observation(question, time, self.value, self.record).digest(genesis_root)
        if len(self.signature) != 64:
            raise InvalidReport(f"a signature has 64 bytes, not {len(self.signature)}")
        parity, s = divmod(int.from_bytes(self.signature[32:]), 2**255)
        if s > _CURVE_ORDER // 2:  # The EVM accepts both forms, but `recover_address` only the low one.
            parity = 1 - parity
            s = _CURVE_ORDER - s
        try:
            return recover_address(digest, self.signature[:32] + s.to_bytes(32) + bytes([parity]))
        except InvalidKey:
            raise InvalidReport("the signature of an observation belongs to no key") from None

    def encode(self) -> bytes:
        """Return value, record and signature."""
        return self.value.to_bytes(32, signed=True) + self.record + self.signature

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Invert `encode`; raise `InvalidReport`."""
        if len(data) != OBSERVATION_BYTES:
            raise InvalidReport(f"an observation has {OBSERVATION_BYTES} bytes, not {len(data)}")
        return cls(int.from_bytes(data[:32], signed=True), Hash32(data[32:64]), data[64:])


@dataclass(frozen=True, slots=True)
class Report:
    """Observations in ascending order of value, with their signers' positions. `panel` 0 is named signers."""

    time: int
    panel: int
    positions: tuple[int, ...]
    observations: tuple[SignedObservation, ...]

    @property
    def value(self) -> int:
        """The median; the upper of the two middle values if their number is even."""
        return self.observations[len(self.observations) // 2].value

    @property
    def hash(self) -> Hash32:
        """The hash that the hub logs when it accepts the report."""
        return keccak256(self.encode())

    def encode(self) -> bytes:
        """Return the bytes that the hub takes."""
        head = _HEAD.pack(self.time, self.panel, bytes(self.positions))
        return head + b"".join(each.encode() for each in self.observations)

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Invert `encode`; raise `InvalidReport`."""
        if not _HEAD.size < len(data) <= REPORT_BYTES_MAX:
            raise InvalidReport(f"no report has {len(data)} bytes")
        time, panel, positions = _HEAD.unpack_from(data)
        starts = range(_HEAD.size, len(data), OBSERVATION_BYTES)
        observations = tuple(SignedObservation.decode(data[at : at + OBSERVATION_BYTES]) for at in starts)
        if any(positions[len(starts) :]):
            raise InvalidReport("the report has more positions than observations")
        return cls(time, panel, tuple(positions[: len(starts)]), observations)

    def verify(
        self, genesis_root: Hash32, question: Hash32, signers: Sequence[Address], spread: int = DEFAULT_SPREAD
    ) -> tuple[Address, ...]:
        """Check quorum, order, spread and signatures; return the signers or raise `InvalidReport`."""
        values = [each.value for each in self.observations]
        needed = quorum(len(signers))
        if not len(values) == len(self.positions) == needed:
            raise InvalidReport(f"the report has {len(values)} observations instead of {needed}")
        if len(set(self.positions) & set(range(len(signers)))) != needed:
            raise InvalidReport("the report has an unknown or repeated signer")
        if values != sorted(values):
            raise InvalidReport("the report's values do not ascend")
        if not within_spread(values, spread):
            raise InvalidReport("the report's values exceed the spread")
        for position, each in zip(self.positions, self.observations, strict=True):
            if each.signer(genesis_root, question, self.time) != signers[position]:
                raise InvalidReport(f"the report has a wrong signature for signer {position}")
        return tuple(signers[position] for position in self.positions)


def build_report(
    time: int,
    panel: int,
    signers: Sequence[Address],
    observed: Mapping[Address, SignedObservation],
    spread: int = DEFAULT_SPREAD,
) -> Report | None:
    """Return the closest quorum among observations with verified signatures, or None if none agrees."""
    present = [(position, observed[signer]) for position, signer in enumerate(signers) if signer in observed]
    # Only counted members earn, so ties must not always favour the same ones.
    present.sort(key=lambda item: (item[1].value, keccak256(time.to_bytes(8) + signers[item[0]])))
    size = quorum(len(signers))
    windows = (present[first : first + size] for first in range(len(present) - size + 1))
    agreeing = [window for window in windows if within_spread([each.value for _, each in window], spread)]
    if not agreeing:
        return None
    best = min(agreeing, key=lambda window: window[-1][1].value - window[0][1].value)
    return Report(time, panel, tuple(position for position, _ in best), tuple(each for _, each in best))


def sign_seat(genesis_root: Hash32, miner: Address, signer: PrivateKey) -> bytes:
    """Return a signer's consent to a miner's seat."""
    return _sign(signer, _digest(genesis_root, _SEAT_TYPE + bytes(12) + miner))


def _digest(genesis_root: Hash32, message: bytes) -> Hash32:
    return keccak256(b"\x19\x01" + keccak256(_DOMAIN + genesis_root) + keccak256(message))


def _sign(key: PrivateKey, digest: Hash32) -> bytes:
    signature = key.sign(digest)
    return signature[:32] + bytes([signature[64] << 7 | signature[32]]) + signature[33:64]
