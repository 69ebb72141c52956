"""The tables of the requester's journal."""

import sqlite3
from typing import Final

SCHEMA: Final = """
create table if not exists jobs (
    id integer primary key,
    chain blob not null,
    number integer,
    requester blob not null,
    session_key blob not null,
    title text not null,
    node text not null,
    state text not null,
    budget text not null,
    created real not null,
    updated real not null,
    pid integer not null,
    process_start integer not null,
    wants_close integer not null default 0,
    view blob,
    opening_nonce integer,
    opening_block integer,
    machine text,
    lingers_until real,
    snapshot blob
);
create index if not exists jobs_by_number on jobs (chain, number);
create table if not exists receipts (
    job integer not null references jobs (id),
    k integer not null,
    position integer not null,
    unit blob not null,
    receipt blob not null,
    signature blob not null,
    nonce blob not null,
    seal blob,
    price text not null,
    milliseconds integer not null,
    log blob not null,
    primary key (job, k, position)
) without rowid;
create table if not exists bans (
    chain blob not null,
    miner blob not null,
    reason text not null,
    at real not null,
    primary key (chain, miner)
) without rowid;
create table if not exists top_ups (
    id integer primary key,
    chain blob not null,
    requester blob not null,
    number integer not null,
    amount text not null,
    counted_by blob
);
create index if not exists top_ups_by_number on top_ups (chain, number);
"""


ADDED_TABLES: Final = ("evidence", "top_ups")
"""Tables that files of earlier releases lack."""
ADDED_COLUMNS: Final = {
    "opening_nonce": "integer",
    "opening_block": "integer",
    "machine": "text",
    "lingers_until": "real",
    "snapshot": "blob",
}
"""Columns of `jobs` that files of earlier releases lack."""


def missing_columns(database: sqlite3.Connection) -> list[str]:
    """Return the names of the columns that the table of jobs lacks."""
    present = {name for _, name, *_ in database.execute("pragma table_info(jobs)")}
    return [name for name in ADDED_COLUMNS if name not in present]
