"""The tables of a replica's database. The module that writes a table explains it."""

from typing import Final

from noria.primitives.disk.databases import Migrations

LETTER_SENDER: Final = "substr(body, 141, 20)"
LETTER_RECIPIENT: Final = "substr(body, 173, 20)"
"""The addresses in a letter's fifth and sixth word. SQL counts bytes from 1."""

_OWNER: Final = "CREATE TABLE IF NOT EXISTS identity (version INTEGER, root BLOB, child INTEGER);\n"
_HUB: Final = """
CREATE TABLE IF NOT EXISTS marks (
    number INTEGER PRIMARY KEY, hash BLOB, digest BLOB, is_confirmed INTEGER, is_kept INTEGER);
CREATE TABLE IF NOT EXISTS operators (block INTEGER, operator BLOB);
CREATE TABLE IF NOT EXISTS entries (id INTEGER PRIMARY KEY, block INTEGER, sent BLOB, hash BLOB, entry BLOB);
CREATE INDEX IF NOT EXISTS entries_by_block ON entries (block);
CREATE INDEX IF NOT EXISTS entries_by_transaction ON entries (sent);
CREATE TABLE IF NOT EXISTS letter_blocks (block INTEGER PRIMARY KEY ON CONFLICT IGNORE);
CREATE TABLE IF NOT EXISTS batches (
    hash BLOB PRIMARY KEY, lineage BLOB UNIQUE, block INTEGER, removed INTEGER, n INTEGER, last INTEGER,
    batch BLOB, blocks BLOB);
CREATE INDEX IF NOT EXISTS batches_by_block ON batches (block);
CREATE INDEX IF NOT EXISTS batches_by_n ON batches (removed, n);
CREATE INDEX IF NOT EXISTS batches_by_last ON batches (removed, last);
CREATE TABLE IF NOT EXISTS summaries (hash BLOB PRIMARY KEY, block INTEGER, summary BLOB);
CREATE INDEX IF NOT EXISTS summaries_by_block ON summaries (block);
CREATE TABLE IF NOT EXISTS kept_blocks (n INTEGER, root BLOB, blocks BLOB, PRIMARY KEY (n, root));
CREATE TABLE IF NOT EXISTS finals (n INTEGER PRIMARY KEY, block INTEGER);
CREATE INDEX IF NOT EXISTS finals_by_block ON finals (block);
CREATE TABLE IF NOT EXISTS final_roots (n INTEGER PRIMARY KEY ON CONFLICT REPLACE, root BLOB);
CREATE TABLE IF NOT EXISTS gaps (n INTEGER, first INTEGER, last INTEGER);
CREATE TABLE IF NOT EXISTS pruned (n INTEGER);
CREATE TABLE IF NOT EXISTS challenges (
    batch BLOB, position INTEGER, block INTEGER, closed INTEGER, removed INTEGER, n INTEGER, due INTEGER,
    challenger BLOB, event BLOB, PRIMARY KEY (batch, position));
CREATE INDEX IF NOT EXISTS challenges_by_deadline ON challenges (closed, removed, due);
CREATE TABLE IF NOT EXISTS claims (id INTEGER PRIMARY KEY, block INTEGER, sent BLOB);
CREATE INDEX IF NOT EXISTS claims_by_block ON claims (block);
"""
"""See `noria.childchain.parent_logs` and `noria.childchain.parent_tables`."""
_CHECKED: Final = """
CREATE TABLE IF NOT EXISTS checks (
    n INTEGER PRIMARY KEY, lineage BLOB, outbox INTEGER, has_false_root INTEGER, unprovable INTEGER);
CREATE INDEX IF NOT EXISTS checks_by_outbox ON checks (outbox);
CREATE INDEX IF NOT EXISTS false_roots ON checks (n) WHERE has_false_root;
CREATE INDEX IF NOT EXISTS unprovables ON checks (n) WHERE unprovable IS NOT NULL;
CREATE TABLE IF NOT EXISTS outcomes (
    id INTEGER PRIMARY KEY, number INTEGER, hash BLOB, kind TEXT, reason TEXT);
CREATE TABLE IF NOT EXISTS indexed_batches (n INTEGER PRIMARY KEY, lineage BLOB);
CREATE TABLE IF NOT EXISTS snapshots (n INTEGER PRIMARY KEY, false_root INTEGER);
"""
_OUTBOX: Final = """
CREATE TABLE IF NOT EXISTS messages (id INTEGER PRIMARY KEY, sender BLOB, recipient BLOB, message BLOB);
CREATE INDEX IF NOT EXISTS messages_by_sender ON messages (sender);
CREATE INDEX IF NOT EXISTS messages_by_recipient ON messages (recipient);
CREATE TABLE IF NOT EXISTS nodes (
    level INTEGER, position INTEGER, hash BLOB, PRIMARY KEY (level, position)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS outbox_download (count INTEGER, start INTEGER, goal BLOB);
CREATE TABLE IF NOT EXISTS skipped_batch_ends (count INTEGER PRIMARY KEY ON CONFLICT IGNORE);
"""
_PORTAL_RECORDS: Final = f"""
CREATE TABLE IF NOT EXISTS preimages (
    hash BLOB PRIMARY KEY, kind INTEGER, id BLOB, message INTEGER, ended INTEGER, body BLOB);
CREATE INDEX IF NOT EXISTS preimages_by_id ON preimages (id) WHERE id IS NOT NULL;
CREATE INDEX IF NOT EXISTS preimages_by_end ON preimages (ended) WHERE ended IS NOT NULL;
CREATE INDEX IF NOT EXISTS sent_preimages ON preimages (message) WHERE message IS NOT NULL;
CREATE INDEX IF NOT EXISTS local_preimages ON preimages (hash) WHERE kind != 0;
CREATE INDEX IF NOT EXISTS letters_by_sender ON preimages ({LETTER_SENDER}, message)
    WHERE message IS NOT NULL;
CREATE INDEX IF NOT EXISTS letters_by_recipient ON preimages ({LETTER_RECIPIENT}, message)
    WHERE message IS NOT NULL;
"""
MIGRATIONS: Final[Migrations] = {1: _OWNER + _HUB + _CHECKED + _OUTBOX + _PORTAL_RECORDS}
