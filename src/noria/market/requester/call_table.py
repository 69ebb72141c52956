"""A job's table of calls in the journal, as ``noria job show`` and ``noria web`` read it.

A row is one call, or the consecutive calls of a chunk. `noria.client.job.call_recorder` writes the rows.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Annotated, Any, Final, Literal, NamedTuple, TypeAlias, get_args

import msgspec

from noria.market.requester.job_summary import TEXT_MAX
from noria.market.requester.journal import LOG_BYTES_MAX, JobJournal, JournalError, StoredJob, opened
from noria.market.requester.machine_names import machine_name
from noria.primitives.disk.databases import transaction
from noria.primitives.errors import BadArgument
from noria.primitives.text import one_line
from noria.primitives.types import Address
from noria.work.units.logs import marked
from noria.work.units.receipts import ReceiptError, decode_receipt

CallState: TypeAlias = Literal["running", "failed", "cancelled", "unknown", "queued", "done"]
"""In the table's order. A call is ``unknown`` if its program has ended, or has left it to a detached job."""
STATES: Final = get_args(CallState)
UNFINISHED: Final = ("running", "queued")
_Count: TypeAlias = Annotated[int, msgspec.Meta(ge=-1, lt=2**62)]
_Seconds: TypeAlias = Annotated[float, msgspec.Meta(ge=0, le=1e12)]
_LABEL: Final = re.compile(r"(line|item|call)s? ([0-9]{1,18})(?: to ([0-9]{1,18}))?[:,]? ?")
_SELECTOR: Final = re.compile(r"([0-9]{1,18})(?:@([0-8]?[0-9]{1,18}))?")


class ListedCall(msgspec.Struct, array_like=True):
    """A row of the table. Those of a submitted script come from its host, so any text may be hostile.

    Attributes
    ----------
    id
        The time of its submission in nanoseconds, which also tells apart the rows of several processes.
    noun, first, last
        The lines, items or calls that it has. A row whose calls have all moved to others has none.
    miners
        The joined addresses of its machines.
    began, seconds
        The Unix time since which it runs, and how long it has run once it has ended.
    copied_bytes
        In the copy of a submitted script's row, how much of the script's `CALLS_FILE` had been read.
    """

    id: _Count
    noun: Literal["line", "item", "call"]
    first: _Count
    last: _Count
    text: str
    state: CallState = "queued"
    miners: bytes = b""
    began: _Seconds | None = None
    seconds: _Seconds | None = None
    peak_memory_bytes: _Count | None = None
    cpu_seconds: _Seconds | None = None
    ending: str = ""
    unit: bytes = b""
    copied_bytes: _Count = 0
    log: str = ""

    @classmethod
    def labelled(cls, row_id: int, label: str) -> ListedCall:
        """Return a new row for a unit's label. One without a number gets `row_id`."""
        found = _LABEL.match(label)
        noun: Any = found[1] if found else "call"
        first, last = (int(found[2]), int(found[3] or found[2])) if found else (row_id, row_id)
        return cls(row_id, noun, first, last, one_line(label[found.end() if found else 0 :][:TEXT_MAX]))

    @property
    def name(self) -> str:
        """Such as ``line 7``, or ``items 10 to 40``."""
        is_single = self.first == self.last
        return f"{self.noun} {self.first}" if is_single else f"{self.noun}s {self.first} to {self.last}"

    @property
    def machines(self) -> list[str]:
        """The names of its machines."""
        miners = b"" if self.state == "queued" else self.miners
        return [machine_name(Address(each)) for each in re.findall(rb"(?s).{20}", miners)]


class CallTable(NamedTuple):
    """The number of a job's calls in each state, and some of its rows."""

    counts: dict[str, int]
    rows: list[ListedCall]


_FIELDS: Final = ListedCall.__struct_fields__
_INSERT: Final = f"insert or replace into calls (job, {', '.join(_FIELDS)}) values (?{', ?' * len(_FIELDS)})"
_STATE: Final = f"iif(state in {UNFINISHED} and not (:is_attended or copied_bytes), 'unknown', state)"
_OWN: Final = "from calls where job = :job and first <= last"
_UNITS: Final = """
select max(label), receipt, milliseconds, log, traceback from receipts
left join results using (job, k, position) left join exceptions using (job, k, position)
where job = ? group by unit order by k, position
"""


def read_calls(
    journal: JobJournal,
    stored: StoredJob,
    *,
    selector: str | None = None,
    offset: int = 0,
    count: int | None = None,
    with_logs: bool = False,
    clean: Callable[[bytes], bytes] = bytes,
) -> CallTable:
    """Return a job's calls in the order of `CallState`, the longest running first. Raise `JournalError`.

    `selector` is a line's or an item's number, or a row's ``key`` from `call_values`; anything else raises
    `BadArgument`. A job without rows, as from an earlier release, gets its `unit_rows`, which need `clean`.
    """
    number, row_id = (None, None) if selector is None else split_selector(selector)
    values = {"job": stored.id, "is_attended": stored.is_attended, "number": number, "id": row_id}
    columns = ", ".join(_STATE if each == "state" else each for each in _FIELDS[: None if with_logs else -1])
    query = (
        f"select {columns} {_OWN} and coalesce(:number between first and last, 1) and coalesce(id = :id, 1)"
        f" order by instr('{' '.join(STATES)}', {_STATE}), began, id limit :count offset :offset"
    )
    with opened(journal.path) as database:
        if not database.execute(f"select 1 {_OWN}", values).fetchone():
            # This table hides the journal's own until the connection closes.
            database.execute("create temp table calls as select * from calls limit 0")
            units = unit_rows(journal, stored, clean)
            database.executemany(_INSERT, ((stored.id, *msgspec.structs.astuple(row)) for row in units))
        counts = dict(database.execute(f"select {_STATE}, total(last - first + 1) {_OWN} group by 1", values))
        rows = database.execute(query, values | {"count": -1 if count is None else count, "offset": offset})
        return CallTable(
            {one: int(counts[one]) for one in STATES if one in counts}, [ListedCall(*r) for r in rows]
        )


def unit_rows(journal: JobJournal, stored: StoredJob, clean: Callable[[bytes], bytes]) -> list[ListedCall]:
    """Return a row for each unit with a receipt. `clean` removes a jail's reports from its log."""
    with opened(journal.path) as database:
        found = database.execute(_UNITS, (stored.id,)).fetchall()
    rows = []
    for index, (label, encoded, milliseconds, log, traceback) in enumerate(found):
        try:
            receipt = decode_receipt(encoded)
        except ReceiptError as error:
            raise JournalError(f"a receipt in the journal is damaged: {error}") from error
        row = ListedCall.labelled(index, label or f"unit {receipt.unit_id.hex()[:8]}")
        row.state = "failed" if receipt.status or traceback is not None else "done"
        row.ending = receipt.status.name.lower().replace("_", " ") if receipt.status else ""
        row.miners, row.seconds, row.unit = receipt.miner, milliseconds / 1000, receipt.unit_id
        row.log = b"\n".join(filter(None, (clean(marked(log, LOG_BYTES_MAX)), traceback))).decode(
            errors="replace"
        )
        rows.append(row)
    return rows


def split_selector(selector: str) -> tuple[int, int | None]:
    """Return the number of a line or an item, and the id of its row if that follows an ``@``."""
    if not (found := _SELECTOR.fullmatch(selector)):
        raise BadArgument(f"{selector!r:.80} names no call: give its number, which `noria job show` lists")
    return int(found[1]), None if found[2] is None else int(found[2])


def call_values(row: ListedCall) -> dict[str, Any]:
    """Return a row as JSON values, without its log. The texts are safe to print."""
    is_running = row.state == "running" and row.began is not None
    return {
        "name": row.name,
        "key": f"{row.first}@{row.id}",
        "input": one_line(row.text[:TEXT_MAX]),
        "state": row.state,
        "machines": row.machines,
        "seconds": round(max(0.0, time.time() - (row.began or 0)), 1) if is_running else row.seconds,
        "peak_memory_bytes": row.peak_memory_bytes,
        "cpu_seconds": row.cpu_seconds,
        "ending": one_line(row.ending[:TEXT_MAX]),
        "unit": row.unit.hex() or None,
    }


def write_calls(journal: Path, job: int, rows: Iterable[ListedCall], *, is_new_start: bool = False) -> None:
    """Add or replace rows. A program's new start first removes the unfinished ones, which it repeats."""
    with opened(journal) as database, transaction(database):
        if is_new_start:
            database.execute(
                f"delete from calls where job = ? and state in {(*UNFINISHED, 'unknown')}", (job,)
            )
        database.executemany(_INSERT, ((job, *msgspec.structs.astuple(row)) for row in rows))
