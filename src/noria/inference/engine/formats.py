"""The input and output of the guest (``guest/main.c``). All numbers are little-endian."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from itertools import starmap
from typing import Final

from noria.inference.engine.automaton import EDGES_MAX, Automaton, Edge
from noria.inference.engine.errors import InvalidRequest

MAGIC: Final = b"norialm1"
GUIDED_MAGIC: Final = b"norialm2"
BEST: Final = 256
"""The sampler chooses among at most this many tokens."""
SALT_BYTES: Final = 16
ENDS_MAX: Final = 16
STOPS_MAX: Final = 16
STOP_BYTES_MAX: Final = 255

RECORD: Final = struct.Struct("<I32s")
"""A token and the running hash."""
VERDICT: Final = struct.Struct("<I32s")
"""The number of valid known tokens, and the BLAKE3 hash of their records."""

_HEADER: Final = struct.Struct("<8sII16sQIIIIII")
_GUIDANCE: Final = struct.Struct("<iiIIIII")
_EDGE: Final = struct.Struct("<5H")
_NO_MARKER: Final = 2**32 - 1


class Kind(IntEnum):
    """Whether a unit writes new tokens after it has checked the known ones."""

    ANSWER = 0
    CHECK = 1


@dataclass(frozen=True, slots=True, repr=False)
class Guidance:
    """Penalties and a grammar, which only a model's guided program applies. The defaults have no effect."""

    presence_thousandths: int = 0
    frequency_thousandths: int = 0
    repetition_thousandths: int = 1000
    top_k: int = BEST
    grammar: Automaton | None = None


@dataclass(frozen=True, slots=True, repr=False)
class Request:
    """Everything that determines a model's answer. `LanguageModel.request` makes valid ones."""

    salt: bytes
    seed: int
    temperature_thousandths: int
    top_p_thousandths: int
    max_tokens: int
    ends: tuple[int, ...]
    prompt: tuple[int, ...]
    stops: tuple[bytes, ...]
    guidance: Guidance | None = None


def encode_input(kind: Kind, request: Request, known: Sequence[int]) -> bytes:
    """Return a unit's input. ``known`` is the start of the answer, or all of it."""
    stops = b"".join(bytes([len(stop)]) + stop for stop in request.stops)
    sampling = request.seed, request.temperature_thousandths, request.top_p_thousandths
    sizes = request.max_tokens, len(request.ends), len(request.prompt), len(stops)
    magic, guidance = (GUIDED_MAGIC, _encode_guidance(request.guidance)) if request.guidance else (MAGIC, b"")
    header = _HEADER.pack(magic, kind, len(known), request.salt, *sampling, *sizes)
    return header + pack_numbers(request.ends + request.prompt) + stops + guidance + pack_numbers(known)


def decode_input(data: bytes) -> tuple[Kind, Request, tuple[int, ...]]:
    """Invert `encode_input`, or raise `InvalidRequest`."""
    invalid = InvalidRequest("input", "the input is not a request for a language model")
    try:
        magic, kind, _, salt, seed, temperature, top_p, limit, ends, prompt, stop_bytes = _HEADER.unpack_from(
            data
        )
        at = _HEADER.size + 4 * (ends + prompt)
        known_start = at + stop_bytes
        tokens = unpack_numbers(data[_HEADER.size : at])
        stops: list[bytes] = []
        while at < known_start and len(stops) < STOPS_MAX and data[at]:
            stops.append(data[at + 1 : at + 1 + data[at]])
            at += 1 + data[at]
        guidance, known_start = _decode_guidance(data, at) if magic == GUIDED_MAGIC else (None, known_start)
        request = Request(
            salt, seed, temperature, top_p, limit, tokens[:ends], tokens[ends:], tuple(stops), guidance
        )
        decoded = Kind(kind), request, unpack_numbers(data[known_start:])
    except (struct.error, IndexError, ValueError):
        raise invalid from None
    if ends > ENDS_MAX or encode_input(*decoded) != data:
        raise invalid
    return decoded


def _encode_guidance(guidance: Guidance) -> bytes:
    grammar = guidance.grammar
    marker, states, edges = (grammar.marker, grammar.states, grammar.edges) if grammar else (None, 0, ())
    penalties = guidance.presence_thousandths, guidance.frequency_thousandths, guidance.repetition_thousandths
    sizes = _NO_MARKER if marker is None else marker, states, len(edges)
    return _GUIDANCE.pack(*penalties, guidance.top_k, *sizes) + b"".join(starmap(_EDGE.pack, edges))


def _decode_guidance(data: bytes, start: int) -> tuple[Guidance, int]:
    """Return the guidance and the offset of its end."""
    presence, frequency, repetition, top_k, marker, _, count = _GUIDANCE.unpack_from(data, start)
    end = start + _GUIDANCE.size + _EDGE.size * min(count, EDGES_MAX)
    edges = tuple(starmap(Edge, _EDGE.iter_unpack(data[start + _GUIDANCE.size : end])))
    grammar = Automaton(edges, None if marker == _NO_MARKER else marker) if edges else None
    return Guidance(presence, frequency, repetition, top_k, grammar), end


def pack_numbers(numbers: Sequence[int]) -> bytes:
    """Encode unsigned numbers of 32 bits."""
    return struct.pack(f"<{len(numbers)}I", *numbers)


def unpack_numbers(data: bytes) -> tuple[int, ...]:
    """Invert `pack_numbers`."""
    return struct.unpack(f"<{len(data) // 4}I", data)
