"""Let a later run send a unit's pickles again, although its own have their sets in another order.

A miner finds a running call or a kept result by the unit's id, which hashes the payload. A set of strings has
another order in each process, so the resume folder keeps such pickles until their unit has ended. A jail runs
them with the user's files and secrets, so they are sealed with a key that the folder does not hold.

The same tables keep the times of a unit's files. These need no seal, because a later run uses them only to
find a unit that a miner has already. See `noria.native.files.details`.
"""

from __future__ import annotations

import time
from dataclasses import replace
from typing import Final

import msgspec

from noria.client.resume.identity.fingerprint import digest_of
from noria.client.resume.record import ResultRecord
from noria.client.resume.stored import pack, unpack
from noria.client.resume.symbols import SetOrder
from noria.client.resume.tables import ResumeTables
from noria.native.files.details import EARLIER_MAX, KEPT_SECONDS
from noria.native.functions import NativeCall
from noria.primitives.hashes import blake3
from noria.primitives.seals import seal, unseal

DETAILS_SUFFIX: Final = b" details"
"""Follows a unit's seed in the rows for its details."""


class _SentPickles(msgspec.Struct, frozen=True, array_like=True):
    """The digests of a unit's pickled pieces, and the orders of the sets in them."""

    digests: list[bytes]
    sets: tuple[SetOrder, ...]


def as_first_sent(record: ResultRecord, sent: NativeCall, seconds: int, secret: bytes) -> NativeCall:
    """Return a call with the pickles of an earlier run's unfinished unit, or else store its own.

    `seconds` is its time limit. The earlier pickles serve only where their result would be reused too.
    """
    if sent.outline is None or record.problem:
        return sent
    tables = record.run.tables
    key = blake3(b"noria sent pickles" + secret)
    head = sent.pieces[: sent.outline.head_pieces]
    # The seed does not cover the sources, the numbers of the classes in a result, or code that has changed
    # since a checkpoint.
    context = digest_of(
        (
            record.seed,
            record.shape,
            record.symbols.names,
            [call.fingerprint.digest for call in record.calls],
            [blake3(piece) for piece in head],
            [value.name for value in sent.values],
            sent.outline.facts,
        )
    )
    rows = tables.query("select cast(sealed as blob) from sent where seed = ?", record.seed)
    earlier = unpack(unseal(key, rows[0][0], context), _SentPickles) if rows else None
    if earlier is not None:
        symbols = msgspec.structs.replace(record.symbols, sets=earlier.sets)
        pickles = [_piece(tables, digest) for digest in earlier.digests]
        if list(map(blake3, pickles)) == earlier.digests and not symbols.is_reordered(record.symbols):
            record.symbols = symbols
            return replace(sent, pieces=(*head, *pickles))
    pieces = [(blake3(piece), piece) for piece in sent.pieces[len(head) :]]
    digests: list[bytes] = [digest for digest, _ in pieces]
    sealed = seal(key, pack(_SentPickles(digests, record.symbols.sets)), context)
    now = int(time.time())
    tables.write(
        ("delete from sent where seed = ? or expiry < ?", [(record.seed, now)]),
        ("insert into sent values (?, ?, ?)", [(record.seed, now + seconds + KEPT_SECONDS, sealed)]),
        ("insert or ignore into sent_pieces values (?, ?)", [(record.seed, digest) for digest in digests]),
        ("insert or ignore into pieces values (?, ?)", pieces),
    )
    return sent


def earlier_details(record: ResultRecord, details: bytes) -> list[bytes]:
    """Return the other details with which earlier runs have sent a unit."""
    tables = record.run.tables
    query = "select digest from sent_pieces where seed = ? and digest != ? limit ?"
    rows = tables.query(query, record.seed + DETAILS_SUFFIX, blake3(details), EARLIER_MAX)
    return [_piece(tables, digest) for (digest,) in rows]


def note_details(record: ResultRecord, details: bytes, seconds: int) -> None:
    """Store the details of a unit with a time limit of `seconds`."""
    tables = record.run.tables
    seed = record.seed + DETAILS_SUFFIX
    digest = blake3(details)
    now = int(time.time())
    tables.write(
        ("delete from sent where expiry < ?", [(now,)]),
        ("insert or ignore into sent values (?, ?, x'')", [(seed, now + seconds + KEPT_SECONDS)]),
        ("insert or ignore into sent_pieces values (?, ?)", [(seed, digest)]),
        ("insert or ignore into pieces values (?, ?)", [(digest, details)]),
    )


def forget_sent(record: ResultRecord) -> None:
    """Delete the pickles and the details of a unit that has ended."""
    seeds = [(record.seed,), (record.seed + DETAILS_SUFFIX,)]
    record.run.tables.write(("delete from sent where seed = ?", seeds))


def _piece(tables: ResumeTables, digest: bytes) -> bytes:
    rows = tables.query("select cast(data as blob) from pieces where digest = ?", digest)
    return bytes(rows[0][0]) if rows else b""
