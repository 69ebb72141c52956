"""A data set's approvals, outcomes, decisions and access log: one SQLite file for commands and service.

It holds tracebacks, so it is as secret as the data.
"""

from __future__ import annotations

import json
import sqlite3
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from typing import Any, Final, Literal, TypeAlias, TypeVar

from noria.datasets.arguments import canonical, describe_choices
from noria.datasets.errors import DataError
from noria.datasets.owner.decisions import Action, Decision, DecisionAuthor
from noria.datasets.owner.rules import SMALLEST_GROUP_MAX, Rules
from noria.datasets.person import DeclaredPerson
from noria.datasets.running import Outcome
from noria.primitives.addresses import checksum_address
from noria.primitives.disk.databases import Migrations, create_private, open_database, transaction
from noria.primitives.hashes import blake3
from noria.primitives.text import mask_unprintable
from noria.primitives.types import Address

ANYBODY: Final = b""
ATTEMPTS_MAX: Final = 3
"""Machine failures after which a question is refused until its script is approved again."""
Review: TypeAlias = Literal["waiting", "released", "withheld"]

# Amounts are text, because they exceed SQLite's integers. The trigger `hold` also holds the result of a
# question that was running while the owner tightened the rules.
# `spent` and `table_replies` belong to `noria.datasets.tabulation.budget`.
_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS approvals (id INTEGER PRIMARY KEY, script BLOB, name, source, choices, fuel, runs);
CREATE TABLE IF NOT EXISTS grants (approval INTEGER, account BLOB, ended INTEGER DEFAULT 0);
CREATE TABLE IF NOT EXISTS runs (approval INTEGER, key BLOB, PRIMARY KEY (approval, key));
CREATE TABLE IF NOT EXISTS failures (key BLOB PRIMARY KEY, count INTEGER);
CREATE TABLE IF NOT EXISTS outcomes (id INTEGER PRIMARY KEY, key BLOB UNIQUE, script BLOB, arguments,
    result BLOB, log, fuel, enclaves, cost TEXT, review, fuel_limit, may_differ);
CREATE TABLE IF NOT EXISTS entries (request TEXT, question BLOB, asker BLOB, price TEXT, deadline, time,
    script BLOB, arguments, state, reason, outcome, enclaves, reply BLOB, "transaction" BLOB, paid TEXT, sent,
    raw BLOB, taken, log, PRIMARY KEY (request, question));
CREATE INDEX IF NOT EXISTS entries_by_state ON entries (state);
CREATE TABLE IF NOT EXISTS checks (outcome INTEGER PRIMARY KEY, checked, risks);
CREATE TABLE IF NOT EXISTS decisions (time, action, user, name, reason, script BLOB, outcome, details);
CREATE TABLE IF NOT EXISTS tightenings (review, smallest_group);
CREATE TABLE IF NOT EXISTS declarations (person TEXT);
CREATE TABLE IF NOT EXISTS spent (question TEXT, answer BLOB, request BLOB UNIQUE, shown);
CREATE TABLE IF NOT EXISTS table_replies (hash BLOB PRIMARY KEY, question TEXT);
CREATE TRIGGER IF NOT EXISTS hold AFTER INSERT ON outcomes WHEN EXISTS (SELECT 1 FROM tightenings)
    BEGIN UPDATE outcomes SET review = 'waiting' WHERE id = NEW.id; END;
"""
MIGRATIONS: Final[Migrations] = {1: _SCHEMA}


class NotAllowed(DataError):
    """No approval covers a question. The message is meant for the researcher."""


@dataclass(frozen=True, slots=True)
class Approval:
    """The owner's permission for `accounts` to run a script with the listed values.

    The accounts share `runs` different questions, of which `used` have been asked. None means no limit.
    """

    script: bytes
    name: str
    source: bytes
    choices: Mapping[str, Sequence[Any]]
    fuel: int
    runs: int | None
    accounts: tuple[bytes, ...]
    id: int = 0
    used: int = 0


@dataclass(frozen=True, slots=True)
class Permit:
    """An admitted question, with the owner's own copies of the script and the values.

    Its `key` is the same for all accounts, so that the question runs only once.
    """

    key: bytes
    script: bytes
    arguments: dict[str, Any]
    fuel: int
    script_hash: bytes


@dataclass(frozen=True, slots=True)
class Stored:
    """The stored outcome of a script's run, with the state of its review.

    Attributes
    ----------
    result, log
        The result, or None if the script failed, and what the script printed.
    review
        Only a released outcome may leave. A person or the rules release it.
    checked, risks
        The smallest group for which it was checked, or 0, and what the check found.
    """

    id: int
    script: bytes
    arguments: dict[str, Any]
    result: bytes | None
    log: str
    fuel: int
    enclaves: tuple[str, ...]
    cost: int
    review: Review
    may_differ: bool
    checked: int
    risks: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Entry:
    """A request in the access log.

    Attributes
    ----------
    request, question
        Its number, and a hash of its asker and its sealed question. A reorganisation can change the number.
    outcome, enclaves
        The id of its `Stored` outcome, and the enclaves that got the key, also in attempts that failed.
    reply, sent
        The sealed bytes to post, and whether an answer may have left this machine.
    paid
        The wei that the owner received.
    raw, taken, log
        The last signed transaction, whether a node has accepted one, and the text of machine failures.
    """

    request: int
    question: bytes
    asker: Address
    price: int
    deadline: int
    time: int
    script: bytes | None = None
    arguments: dict[str, Any] | None = None
    state: str = "seen"
    reason: str = ""
    outcome: int | None = None
    enclaves: tuple[str, ...] = ()
    reply: bytes = b""
    transaction: bytes = b""
    paid: int = 0
    sent: bool = False
    raw: bytes = b""
    taken: bool = False
    log: str = ""


class Database:
    """The owner's SQLite file. Each method is one atomic change, which other processes see at once."""

    def __init__(self, path: Path) -> None:
        create_private(path)
        self.connection = open_database(path, MIGRATIONS, synchronous="FULL")
        self.connection.row_factory = sqlite3.Row
        self._execute = self.connection.execute

    def close(self) -> None:
        """Close the file."""
        self.connection.close()

    def approve(self, new: Approval, by: DecisionAuthor | None = None) -> None:
        """Replace the approvals of this script for these accounts, and let its failed questions run again."""
        with transaction(self.connection):
            for account in new.accounts:
                self._end_grants(account, new.script)
            number = self._execute(
                "INSERT INTO approvals VALUES (NULL, ?, ?, ?, ?, ?, ?)",
                (new.script, new.name, new.source, json.dumps(new.choices), new.fuel, new.runs),
            ).lastrowid
            for account in new.accounts:
                self._execute("INSERT INTO grants VALUES (?, ?, 0)", (number, account))
            self._execute("DELETE FROM failures WHERE substr(key, 1, 32) = ?", (new.script,))
            terms = {"choices": new.choices, "fuel": new.fuel, "runs": new.runs}
            self._record("approved", by, {"accounts": account_names(new.accounts), **terms}, new.script)

    def revoke(self, account: bytes | None, script: bytes | None, by: DecisionAuthor | None = None) -> int:
        """End the matching grants and return their number. None matches all."""
        with transaction(self.connection):
            for each in reversed(self.approvals(script)):
                if ended := [one for one in each.accounts if account in (None, one)]:
                    self._record("revoked", by, {"accounts": account_names(ended)}, each.script)
            return self._end_grants(account, script)

    def _end_grants(self, account: bytes | None, script: bytes | None) -> int:
        return self._execute(
            "UPDATE grants SET ended = 1 WHERE NOT ended AND account = ifnull(?, account) "
            "AND approval IN (SELECT id FROM approvals WHERE script = ifnull(?, script))",
            (account, script),
        ).rowcount

    def approvals(self, script: bytes | None = None) -> list[Approval]:
        """Return the approvals that are in force, the newest first."""
        rows = self._execute(
            "SELECT approvals.*, group_concat(hex(account)) AS accounts, "
            "(SELECT count(*) FROM runs WHERE runs.approval = id) AS used FROM approvals JOIN grants "
            "ON approval = id WHERE NOT ended AND script = ifnull(?, script) GROUP BY id ORDER BY id DESC",
            (script,),
        )
        return [_build(Approval, row) for row in rows]

    def script_names(self) -> dict[bytes, str]:
        """Return the file name of each script that was ever approved, by its hash."""
        return dict(map(tuple, self._execute("SELECT script, name FROM approvals ORDER BY id")))

    def source(self, script: bytes) -> bytes:
        """Return the text of a script that was ever approved."""
        return bytes(self._first("SELECT source FROM approvals WHERE script = ?", script))

    def names(self, account: bytes) -> bool:
        """Return whether an approval names this account, or did before a revocation."""
        return self._execute("SELECT 1 FROM grants WHERE account = ?", (account,)).fetchone() is not None

    def admit(self, account: bytes, script: bytes, arguments: Mapping[str, Any]) -> Permit:
        """Check a question against the approvals, or raise `NotAllowed`. Its first admission uses a run."""
        reason = "the owner has not approved this script for your account, or has revoked the approval"
        asked = {name: canonical(value) for name, value in arguments.items()}
        key = script + blake3(canonical(asked).encode())
        with transaction(self.connection):
            ours = [each for each in self.approvals(script) if {account, ANYBODY} & {*each.accounts}]
            # An account uses its own runs before those of the public.
            for each in sorted(ours, key=lambda each: ANYBODY in each.accounts):
                own = {
                    n: v
                    for n in sorted(each.choices)
                    for v in each.choices[n]
                    if canonical(v) == asked.get(n)
                }
                run = each.id, key
                if not own.keys() == asked.keys() == each.choices.keys():
                    allowed = describe_choices(each.choices) if each.choices else "a run without any"
                    reason = f"the owner has not approved these arguments, only {allowed}"
                elif (
                    each.runs is not None
                    and each.used >= each.runs
                    and not self._first("SELECT 1 FROM runs WHERE approval = ? AND key = ?", *run)
                ):
                    reason = "the runs of the approval are used up: ask the owner to approve more"
                elif (self._first("SELECT count FROM failures WHERE key = ?", key) or 0) >= ATTEMPTS_MAX:
                    reason = "the owner's machines could not run this: ask the owner to approve it again"
                else:
                    self._execute("INSERT OR IGNORE INTO runs VALUES (?, ?)", run)
                    # Runs are deterministic, so only more fuel can change a failure. The old row loses its
                    # key, which lets the question run again, and stays for the log.
                    self._execute(
                        "UPDATE outcomes SET key = NULL WHERE key = ? AND result IS NULL AND fuel_limit < ?",
                        (key, each.fuel),
                    )
                    return Permit(key, each.source, own, each.fuel, script)
        raise NotAllowed(reason)

    def note_failure(self, key: bytes) -> int:
        """Count a machine failure of a question, and return their number."""
        self._execute(
            "INSERT INTO failures VALUES (?, 1) ON CONFLICT (key) DO UPDATE SET count = count + 1", (key,)
        )
        return int(self._first("SELECT count FROM failures WHERE key = ?", key) or 0)

    def store(self, permit: Permit, ran: Outcome, review: bool) -> None:
        """Store a question's outcome unless it has one. With `review` it waits for a person or a check."""
        question = permit.key, permit.script_hash, json.dumps(permit.arguments)
        run = ran.result, ran.log.encode(errors="replace").decode(), ran.fuel, json.dumps(ran.enclaves)
        state = "waiting" if review else "released"
        may_differ = bool(ran.result and ran.warnings)
        self._execute(
            "INSERT OR IGNORE INTO outcomes VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            (*question, *run, str(ran.cost), state, permit.fuel, may_differ),
        )

    def outcome(self, key: bytes) -> Stored | None:
        """Return the outcome of a question that has run."""
        return self.stored(self._first("SELECT id FROM outcomes WHERE key = ?", key))

    def stored(self, number: int | None) -> Stored | None:
        """Return an outcome by its id."""
        row = self._execute(
            "SELECT outcomes.*, ifnull(checked, 0) AS checked, ifnull(risks, '[]') AS risks "
            "FROM outcomes LEFT JOIN checks ON outcome = id WHERE id = ?",
            (number,),
        ).fetchone()
        return None if row is None else _build(Stored, row)

    def review(
        self,
        number: int,
        decision: Literal["released", "withheld"],
        by: DecisionAuthor | None = None,
        request: int | None = None,
    ) -> None:
        """Release or withhold an outcome, which a person has read under this request's number."""
        with transaction(self.connection):
            if stored := self.stored(number):
                self._execute("UPDATE outcomes SET review = ? WHERE id = ?", (decision, number))
                details = {"request": request, "arguments": stored.arguments}
                self._record(decision, by, details, stored.script, number)

    def note_check(
        self, number: int, group: int, risks: Sequence[str], published: Rules, person: DeclaredPerson = None
    ) -> None:
        """Store what a check has found in an outcome, and release it if the present rules ask no more."""
        with transaction(self.connection):
            rules = self.rules_in_force(published)
            if rules.person != person:
                group = 0  # The owner has declared a person during this check, so it must run again.
            stored = self.stored(number)
            risks = risks or (stored.risks if stored else ())  # Only a person clears an earlier finding.
            self._execute(
                "INSERT OR REPLACE INTO checks VALUES (?, ?, ?)", (number, group, json.dumps(risks))
            )
            if not risks and not rules.review and rules.smallest_group == group:
                self._execute(
                    "UPDATE outcomes SET review = 'released' WHERE id = ? AND review = 'waiting'", (number,)
                )

    def rules_in_force(self, published: Rules) -> Rules:
        """Return the rules of the publication, as the owner has tightened them."""
        review, group = self._execute("SELECT max(review), max(smallest_group) FROM tightenings").fetchone()
        rules = published.tightened(bool(review), group)
        person = self._first("SELECT person FROM declarations ORDER BY rowid DESC")
        return rules if person is None else replace(rules, person=json.loads(person))

    def tighten(
        self,
        published: Rules,
        review: bool,
        smallest_group: int | None,
        by: DecisionAuthor | None = None,
        person: DeclaredPerson = None,
    ) -> Rules:
        """Make the rules stricter, also for stored outcomes that no person has released, and return them.

        None keeps a rule, and so does False for `review`. Raises `DataError` if the group would become
        smaller, or if the person cannot change.
        """
        with transaction(self.connection):
            old = self.rules_in_force(published)
            least = old.smallest_group or 2
            if smallest_group is not None and not least <= smallest_group <= SMALLEST_GROUP_MAX:
                raise DataError(
                    f"smallest_group cannot be {smallest_group}, because rules are only tightened: "
                    f"choose {least} to {SMALLEST_GROUP_MAX}, or publish under a new name"
                )
            new = old.tightened(review, smallest_group).with_person(person)
            if new == old:
                return old
            details: dict[str, object] = {"review": new.review, "smallest_group": new.smallest_group}
            if new.person != old.person:
                details["person"] = new.person
                self._execute("INSERT INTO declarations VALUES (?)", (json.dumps(new.person),))
                self._execute("UPDATE checks SET checked = 0")
            self._record("tightened", by, details)
            if not (new.review or new.smallest_group):
                return new  # A declaration alone holds nothing back.
            self._execute("INSERT INTO tightenings VALUES (?, ?)", (new.review, new.smallest_group))
            # Results that the old rules released by themselves must wait again. Under the rule `review`, only
            # people have released, even if an older log has no record of their decisions.
            if not old.review:
                self._execute(
                    "UPDATE outcomes SET review = 'waiting' WHERE review = 'released' "
                    "AND id NOT IN (SELECT outcome FROM decisions WHERE action = 'released')"
                )
            return new

    def decisions(self) -> list[Decision]:
        """Return all decisions, the oldest first."""
        return [_build(Decision, row) for row in self._execute("SELECT * FROM decisions ORDER BY rowid")]

    def _record(
        self,
        action: Action,
        by: DecisionAuthor | None,
        details: Mapping[str, object],
        script: bytes | None = None,
        outcome: int | None = None,
    ) -> None:
        author = by or DecisionAuthor()
        words = map(mask_unprintable, (author.user, author.name, author.reason))
        self._execute(
            "INSERT INTO decisions VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
            (int(time.time()), action, *words, script, outcome, json.dumps(details)),
        )

    def save(self, entry: Entry) -> None:
        """Add a request to the log, or update it."""
        values = asdict(entry)
        values |= {name: str(values[name]) for name in ("request", "price", "paid")}
        values |= {name: json.dumps(values[name]) for name in ("arguments", "enclaves")}
        self._execute(f"INSERT OR REPLACE INTO entries VALUES (:{', :'.join(values)})", values)

    def entry(self, request: int, question: bytes) -> Entry | None:
        """Return a request's entry in the log."""
        query = "SELECT * FROM entries WHERE request = ? AND question = ?"
        row = self._execute(query, (str(request), question)).fetchone()
        return None if row is None else _build(Entry, row)

    def entries(self, *states: str) -> list[Entry]:
        """Return the entries in these states, or all, the oldest first."""
        where = f"WHERE state IN ({', '.join('?' * len(states))})" if states else ""
        rows = self._execute(f"SELECT * FROM entries {where} ORDER BY time, request + 0", states)
        return [_build(Entry, row) for row in rows]

    def sent_entries(self, script: bytes) -> list[Entry]:
        """Return the entries whose answer may have left, and which ask for this script or are unreadable."""
        rows = self._execute("SELECT * FROM entries WHERE sent AND ifnull(script, ?1) = ?1", (script,))
        return [_build(Entry, row) for row in rows]

    def last_entry(self) -> Entry | None:
        """Return the entry with the highest number."""
        row = self._execute("SELECT * FROM entries ORDER BY request + 0 DESC LIMIT 1").fetchone()
        return None if row is None else _build(Entry, row)

    def ignored(self, deadline: float) -> Iterator[Entry]:
        """Yield the ignored entries with a later deadline, one at a time. The caller may change them."""
        query = "SELECT rowid, * FROM entries WHERE state = 'ignored' AND rowid > ? AND deadline > ? "
        after = 0
        while row := self._execute(query + "ORDER BY rowid LIMIT 1", (after, deadline)).fetchone():
            after = row[0]
            yield _build(Entry, row)

    def refusals(self, account: bytes, since: float) -> int:
        """Count the refusals of an account's requests that arrived after this time."""
        where = "state IN ('refusing', 'refused') AND asker = ? AND time > ?"
        return int(self._first(f"SELECT count(*) FROM entries WHERE {where}", account, since))

    def version(self) -> int:
        """Return a positive number that changes whenever another process has written."""
        return int(self._first("PRAGMA data_version"))

    def _first(self, query: str, *values: object) -> Any:
        row = self._execute(query, values).fetchone()
        return None if row is None else row[0]


def account_names(accounts: Iterable[bytes]) -> list[str]:
    """Return accounts as people type them."""
    return ["anybody" if each == ANYBODY else checksum_address(Address(each)) for each in accounts]


_READERS: Final[dict[str, Callable[[Any], Any]]] = {
    **dict.fromkeys(("request", "price", "paid", "cost"), int),
    **dict.fromkeys(("arguments", "choices", "details"), json.loads),
    **dict.fromkeys(("enclaves", "risks"), lambda text: tuple(json.loads(text))),
    "accounts": lambda text: tuple(map(bytes.fromhex, text.split(","))),
    **dict.fromkeys(("sent", "taken", "may_differ"), bool),
}


T = TypeVar("T", Approval, Stored, Entry, Decision)


def _build(kind: type[T], row: sqlite3.Row) -> T:
    values: dict[str, Any] = {each.name: row[each.name] for each in fields(kind)}
    return kind(**values | {name: read(values[name]) for name, read in _READERS.items() if name in values})
