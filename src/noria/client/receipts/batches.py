"""Add the batches that prove a payment to a receipt file that was saved before their approval."""

from __future__ import annotations

import stat
import threading
from pathlib import Path
from typing import Final

import msgspec

from noria.client.receipts.format import (
    FILE_BYTES_MAX,
    ReceiptFileJson,
    ReceiptReplicaJson,
    encode_file,
    replica_entry,
)
from noria.market.requester.verification.verified_result import SignedReceipt
from noria.primitives.decoding import decode_text
from noria.primitives.disk.files import write_atomically
from noria.primitives.voice import LOGGER

WRITING: Final = threading.Lock()
"""Keeps an update from replacing a file that the program saves at the same time."""


def read_saved(path: Path) -> ReceiptFileJson | None:
    """Return the receipt in a regular file, if there is one. A link may lead to a stream."""
    try:
        found = path.lstat()
        if not stat.S_ISREG(found.st_mode) or found.st_size > FILE_BYTES_MAX:
            return None
        return msgspec.json.decode(decode_text(path.read_bytes()), type=ReceiptFileJson)
    except (OSError, ValueError, msgspec.MsgspecError, RecursionError):
        return None


def take_batches(file: ReceiptFileJson, entries: list[ReceiptReplicaJson]) -> bool:
    """Replace a file's entries by the last ones with a batch for their receipts. Return whether any fit."""
    proven = {entry.receipt: entry for entry in entries if entry.batch is not None}
    file.replicas = [proven.get(entry.receipt, entry) for entry in file.replicas]
    return any(entry.receipt in proven for entry in file.replicas)


def add_batch(path: Path, signed: SignedReceipt) -> None:
    """Add a miner's batch to a saved file, unless the user has moved or replaced that."""
    with WRITING:
        file = read_saved(path)
        if file is None or not take_batches(file, [replica_entry(signed)]):
            return
        try:
            mode = stat.S_IMODE(path.stat().st_mode)
            write_atomically(path, encode_file(file) + b"\n", sync="nothing", mode=mode, shared=True)
        except OSError as error:
            LOGGER.warning("the receipt %s lacks the proof of its payment: %s", path, error.strerror)
