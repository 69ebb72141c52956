"""The tables of the requester's journal."""

import sqlite3
from typing import Final

from noria.primitives.disk.databases import Migrations, add_missing_columns, run_script

_TABLES: Final = """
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
    view blob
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
create table if not exists evidence (
    job integer not null references jobs (id),
    k integer not null,
    receipt blob not null,
    signature blob not null,
    program blob not null,
    fuel_limit integer not null,
    input_bytes integer not null,
    input blob,
    status integer not null,
    output blob not null,
    fuel integer not null,
    basis text not null,
    milliseconds integer not null,
    public integer not null,
    unique (job, receipt)
);
create table if not exists outputs (
    job integer not null, unit blob not null, path blob not null, primary key (job, unit)
) without rowid;
create table if not exists exceptions (
    job integer not null, k integer not null, position integer not null, traceback blob not null,
    primary key (job, k, position)
);
create table if not exists results (
    job integer not null, rank integer not null, k integer, position integer, label text not null,
    miners blob not null, cost text not null, is_counted integer not null, primary key (job, rank)
) without rowid;
create table if not exists summaries (job integer primary key, summary blob not null);
create table if not exists log_entries (
    job integer not null, start integer not null, stop integer not null,
    unit blob not null, label text not null, text text not null, primary key (job, stop)
);
"""

CALL_TABLES: Final = """
create table if not exists calls (
    job integer not null, id integer not null, noun text not null, first integer not null,
    last integer not null, text text not null, state text not null, miners blob not null, began real,
    seconds real, peak_memory_bytes integer, cpu_seconds real, ending text not null, unit blob not null,
    copied_bytes integer not null, log text not null, primary key (job, id)
);
create table if not exists cancellations (key text primary key);
"""
"""Each connection adds these if they are missing, because the journal's number cannot rise."""


def _create_missing(database: sqlite3.Connection) -> None:
    run_script(database, _TABLES)
    add_missing_columns(database, "jobs", "opening_nonce integer", "opening_block integer", "machine text")
    add_missing_columns(database, "jobs", "lingers_until real", "snapshot blob")


MIGRATIONS: Final[Migrations] = {2: _create_missing}
"""All releases up to 0.8.0 have written the number 2, and refuse a higher one.

All of a user's scripts share the file, and each opens it repeatedly, also to close its job. A higher number
therefore stops the scripts of the previous release that are still running.
"""
