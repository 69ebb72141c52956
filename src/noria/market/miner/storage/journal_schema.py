"""The tables of a miner's journal."""

import sqlite3
from typing import Final

from noria.market.miner.payment import days
from noria.primitives.disk.databases import Migrations, add_missing_columns, run_script

_TABLES: Final = """
CREATE TABLE IF NOT EXISTS place (
    id INTEGER PRIMARY KEY, job INTEGER NOT NULL, k INTEGER NOT NULL, mark BLOB NOT NULL,
    program BLOB NOT NULL, price TEXT NOT NULL, royalty TEXT NOT NULL, credits INTEGER NOT NULL,
    state TEXT NOT NULL DEFAULT 'open',
    allow_total TEXT NOT NULL DEFAULT '0', allow_signature BLOB NOT NULL DEFAULT x'',
    spent BLOB NOT NULL DEFAULT x'90', next_index INTEGER NOT NULL DEFAULT 0,
    earned TEXT NOT NULL DEFAULT '0', fuel INTEGER NOT NULL DEFAULT 0, weight INTEGER NOT NULL DEFAULT 0,
    paid TEXT NOT NULL DEFAULT '0', credited INTEGER NOT NULL DEFAULT 0, gas TEXT NOT NULL DEFAULT '0',
    opened INTEGER NOT NULL, seen INTEGER NOT NULL DEFAULT 0, UNIQUE (job, k, mark)
);
CREATE TABLE IF NOT EXISTS receipt (
    place INTEGER NOT NULL, idx INTEGER NOT NULL, number INTEGER NOT NULL, digest BLOB NOT NULL,
    unit BLOB NOT NULL, input BLOB NOT NULL, parts BLOB NOT NULL, fuel_limit INTEGER NOT NULL,
    status INTEGER NOT NULL, fuel INTEGER NOT NULL, weight INTEGER NOT NULL, output_id BLOB NOT NULL,
    nonce BLOB NOT NULL, output BLOB, output_bytes INTEGER NOT NULL, log BLOB NOT NULL,
    milliseconds INTEGER NOT NULL, signature BLOB NOT NULL, taken INTEGER NOT NULL DEFAULT 0,
    PRIMARY KEY (place, idx)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS batch (
    root BLOB PRIMARY KEY, place INTEGER NOT NULL, first_index INTEGER NOT NULL, count INTEGER NOT NULL,
    fuel INTEGER NOT NULL, weight INTEGER NOT NULL, approval BLOB NOT NULL DEFAULT x'',
    fixed INTEGER NOT NULL DEFAULT 0
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS batch_of_place ON batch (place, first_index);
CREATE TABLE IF NOT EXISTS grants (account BLOB PRIMARY KEY, terms BLOB NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS kept (
    requester BLOB NOT NULL, unit BLOB NOT NULL, result BLOB NOT NULL, PRIMARY KEY (requester, unit)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS about (name TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS detached (place INTEGER PRIMARY KEY, requester BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS stored_order (
    id INTEGER PRIMARY KEY, place INTEGER NOT NULL, number INTEGER NOT NULL,
    starts INTEGER NOT NULL DEFAULT 0, crashes INTEGER NOT NULL DEFAULT 0,
    input BLOB NOT NULL, unit BLOB NOT NULL, UNIQUE (place, number)
);
CREATE TABLE IF NOT EXISTS stored_manifest (
    place INTEGER NOT NULL, folder BLOB NOT NULL, manifest BLOB NOT NULL, UNIQUE (place, folder)
);
CREATE TABLE IF NOT EXISTS day (date TEXT PRIMARY KEY, sums TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS hosting_day (date TEXT PRIMARY KEY, wei TEXT NOT NULL);
DROP TRIGGER IF EXISTS orders_outdated;
"""


def _create_missing(connection: sqlite3.Connection) -> None:
    run_script(connection, _TABLES)
    add_missing_columns(connection, "receipt", "enclave BLOB")
    if not connection.execute("SELECT 1 FROM day LIMIT 1").fetchall():
        days.count_assignments(connection)


def _merge_hosting_into_days(connection: sqlite3.Connection) -> None:
    for day, wei in connection.execute("SELECT date, wei FROM hosting_day").fetchall():
        days.add(connection, day, days.DaySums(hosting=int(wei)))
    connection.execute("DROP TABLE hosting_day")


MIGRATIONS: Final[Migrations] = {2: _create_missing, 3: _merge_hosting_into_days}
"""Releases up to 0.8.0 have written the number 1. Only the node opens the file, under its folder's lock."""
