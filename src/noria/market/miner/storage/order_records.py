"""The SQL statements that store the orders of detached jobs in the miner's journal."""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass

from noria.market.miner.storage.journal_records import Statement


@dataclass(frozen=True, slots=True)
class OrderRecord:
    """A stored order.

    Attributes
    ----------
    unit, input
        The encoded `Unit`, and the id of its joined input.
    starts, crashes
        How often its call has begun, and how many of these runs no clean stop of the miner has followed.
    """

    number: int
    unit: bytes
    input: bytes
    starts: int
    crashes: int


def read(connection: sqlite3.Connection, assignment_id: int) -> tuple[list[OrderRecord], dict[bytes, bytes]]:
    """Return an assignment's orders, the oldest first, and its manifests by their ids."""
    query = "SELECT number, unit, input, starts, crashes FROM stored_order WHERE place = ? ORDER BY id"
    orders = [OrderRecord(*row) for row in connection.execute(query, (assignment_id,))]
    query = "SELECT folder, manifest FROM stored_manifest WHERE place = ?"
    return orders, dict(connection.execute(query, (assignment_id,)))


def insert_detached(assignment_id: int, requester: bytes) -> Statement:
    """Mark an assignment as detached. A restarted node may lack the job, which names the requester."""
    return ("INSERT OR REPLACE INTO detached VALUES (?, ?)", (assignment_id, requester))


def insert_order(assignment_id: int, number: int, unit: bytes, input_id: bytes) -> Statement:
    """Store an order."""
    return (
        "INSERT OR REPLACE INTO stored_order (place, number, input, unit) VALUES (?, ?, ?, ?)",
        (assignment_id, number, input_id, unit),
    )


def insert_manifest(assignment_id: int, folder: bytes, manifest: bytes) -> Statement:
    """Store the manifest that several orders may share."""
    return ("INSERT OR REPLACE INTO stored_manifest VALUES (?, ?, ?)", (assignment_id, folder, manifest))


def count_start(assignment_id: int, number: int, *, may_crash: bool) -> Statement:
    """Count the start of an order's call."""
    return (
        "UPDATE stored_order SET starts = starts + 1, crashes = crashes + ? WHERE place = ? AND number = ?",
        (int(may_crash), assignment_id, number),
    )


def take_back_crash(assignment_id: int, number: int) -> Statement:
    """Record that the latest run of an order's call has not crashed the miner."""
    return (
        "UPDATE stored_order SET crashes = crashes - 1 WHERE place = ? AND number = ?",
        (assignment_id, number),
    )


def delete_order(assignment_id: int, number: int) -> Statement:
    """Delete an order."""
    return ("DELETE FROM stored_order WHERE place = ? AND number = ?", (assignment_id, number))


def delete_manifest(assignment_id: int, folder: bytes) -> Statement:
    """Delete a manifest that no order needs."""
    return ("DELETE FROM stored_manifest WHERE place = ? AND folder = ?", (assignment_id, folder))


def delete_detached(assignment_id: int) -> list[Statement]:
    """Delete all that these tables hold of an assignment."""
    tables = ("stored_order", "stored_manifest", "detached")
    return [(f"DELETE FROM {table} WHERE place = ?", (assignment_id,)) for table in tables]
