"""The text of ``noria job list`` and ``noria job show``."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from noria.account.jobs.store import ELSEWHERE
from noria.cli.shared.columns import WIDTH, columns_of, fitted
from noria.cli.shared.render import TextTableColumn, table
from noria.market.requester.journal import DELETED, WAITING
from noria.market.requester.machine_names import machine_of, person_name
from noria.market.requester.status import confidentiality
from noria.primitives.addresses import parse_address
from noria.primitives.formatting import count_of, hours_text, memory_size, short_amount
from noria.primitives.text import one_line, printable
from noria.primitives.times import format_duration

_REFUNDS: Final = {
    "closing": "returns by itself, or through `noria job cancel JOB`",
    "left": "returns by itself, or is recovered by your next job, or by `noria job cancel JOB`",
    ELSEWHERE: "stays locked: unless another machine runs them, close them with `noria job cancel JOB`",
}
_COLUMNS: Final[list[TextTableColumn | str]] = [
    TextTableColumn("job", width=6, right=True),
    "state",
    *(TextTableColumn(title, right=True) for title in ("units", "spent", "budget")),
    "opened",
    "title",
]
_CALL_COLUMNS: Final[list[TextTableColumn | str]] = [
    *("call", "state", "machine"),
    *(TextTableColumn(title, right=True) for title in ("time", "memory")),
    "input",
]
NAME_MAX: Final = 32
"""A longer machine is a whole address, which the lines about the miners have."""
INPUT_MIN: Final = 20
_INDENT: Final = " " * 8


def job_table(rows: list[dict[str, Any]]) -> str:
    """Return a row for each job below a heading, or nothing without jobs.

    If the last column is too wide, its texts stand below their rows instead.
    """
    if not rows:
        return ""
    cells = [_job_cells(row) for row in rows]
    columns = list(_COLUMNS)
    if any(row["core_hours"] is not None for row in rows):
        columns.insert(3, TextTableColumn("core hours", right=True))
        for row, each in zip(rows, cells, strict=True):
            each.insert(
                3, "-" if row["core_hours"] is None or row.get("script") else hours_text(row["core_hours"])
            )
    whole = table(columns, cells)
    if all(columns_of(line) <= WIDTH for line in whole.split("\n")):
        return whole
    heads = table(columns[:-1], (each[:-1] for each in cells)).split("\n")
    texts = ["", *(str(each[-1]) for each in cells)]
    lines = []
    for head, text in zip(heads, texts, strict=True):
        lines += [head] if columns_of(head) <= WIDTH else fitted(head, rest=_INDENT)
        if text:
            lines += fitted(text, _INDENT, _INDENT)
    return "\n".join(lines)


def _job_cells(row: dict[str, Any]) -> list[object]:
    number = "-" if row["job"] is None else row["job"]
    units = f"{row['done']:,}/{row['units']:,}"
    if row["lacks_units"]:
        units = f">={units}" if row["units"] else "-"
    spent = short_amount(int(row["spent_wei"]))
    budget = (">=" if "budget_wei" in row["unverified"] else "") + short_amount(int(row["budget_wei"]))
    opened = ("~" if "created" in row["unverified"] else "") + row["created"][:16].replace("T", " ")
    parts = [row["title"]]
    state = row["state"]
    if script := row.get("script"):
        state = script["state"]
        units = "-"
        parts.append(f"on {script['host_name']}, with a purse of {short_amount(int(script['purse_wei']))}")
    parts += confidentiality(row["confidential"])
    if row["native"]:
        parts.append(row["native"])
    if row["done_but_failed"]:
        parts.append(f"{row['done_but_failed']:,} failed, first {row['first_failure']:.60}")
    if row["retried"]:
        parts.append(f"{count_of(row['retried'], 'attempt')} repeated")
    parts += row["charges"]
    if row["state"] == WAITING and row["problem"]:
        parts.append(row["problem"])
    if row["other_chain"] and row["state"] != DELETED:
        parts.append(f"on another chain ({row['node']})")
    return [number, printable(state), units, spent, budget, opened, one_line(printable("; ".join(parts)))]


def refund_notes(rows: list[dict[str, Any]]) -> Iterator[str]:
    """Say what happens to the money of the listed jobs that no process runs."""
    # A script's row shows another state, and has its own remark about the money.
    plain = [row for row in rows if not row.get("script")]
    states = {row["state"] for row in plain if row["process"] is None and not row["other_chain"]}
    for row in rows:
        if row["lingering"]:
            yield f"job {row['job']} {row['lingering']}"
        if row["detached"]:
            yield f"job {row['job']} {row['detached']}"
    for state, refund in _REFUNDS.items():
        if state in states:
            yield f"the unspent budget of `{state}` jobs {refund}"


def describe_job(answer: dict[str, Any]) -> str:
    """Return a job's JSON values as a list of fields."""
    fields = _script_fields(answer) if "script" in answer else _job_fields(answer)
    lines = []
    for name, value in fields:
        label = f"{name}:".ljust(11) + " "
        indent = " " * len(label)
        for paragraph in printable(str(value)).split("\n"):
            lines += fitted(paragraph, label, indent)
            label = indent
    return "\n".join(lines)


def describe_calls(answer: dict[str, Any], *, is_cut: bool) -> str:
    """Return the table of a job's calls, their numbers by state, and the commands for one of them."""
    calls = answer["call_table"]
    cells = []
    for call in calls:
        seconds, peak_bytes = call["seconds"], call["peak_memory_bytes"]
        time = "-" if seconds is None else f"{seconds:.2f} s" if seconds < 10 else format_duration(seconds)
        machines = ",".join(name if len(name) <= NAME_MAX else f"{name[:10]}…" for name in call["machines"])
        memory = memory_size(peak_bytes) if peak_bytes else "-"
        cells.append([call["name"], call["state"], machines or "-", time, memory])
    head, *lines = table(_CALL_COLUMNS, ([*each, "x"] for each in cells)).split("\n")
    shown = [head]
    for line, call in zip(lines, calls, strict=True):
        shown.append(line[:-1] + abridged(call["input"], max(INPUT_MIN, WIDTH + 1 - len(line))))
        shown += fitted(call["ending"], _INDENT, _INDENT) if call["ending"] else []
    job = answer["job"]
    counts = ", ".join(f"{count:,} {state}" for state, count in answer["call_states"].items())
    shown += ["", *fitted(counts + (f"; `noria job show {job} --all` lists all" if is_cut else ""))]
    if (first := calls[0])["state"] in ("running", "failed"):
        noun, number = first["name"].split()[:2]
        one = f"{job} --{noun.removesuffix('s')} {number}"
        cancel = f", and `noria job cancel {one}` ends only that call" * (first["state"] == "running")
        shown += fitted(f"`noria job logs {one}` shows its log{cancel}")
    return "\n".join(line.rstrip() for line in shown)


def abridged(text: str, room: int) -> str:
    """Cut the middle out of a long input. A command's line mostly stands at its end."""
    return text if len(text) <= room else f"{text[: room // 2]}…{text[room // 2 + 1 - room :]}"


def _script_fields(answer: dict[str, Any]) -> Iterator[tuple[str, object]]:
    script = answer["script"]
    yield "job", "not opened" if answer["job"] is None else answer["job"]
    yield "state", script["state"]
    yield "title", answer["title"]
    yield "script", f"on {script['host_name']}: it {script['words']}"
    if script["advice"]:
        yield "next", script["advice"]
    yield "folder", script["project"]
    yield "opened", answer["created"]
    purse, returned = int(script["purse_wei"]), int(script["returned_wei"])
    # A purse is so large that the rounded amounts would look alike.
    back = f"all but {short_amount(purse - returned)}" if 0 < returned < purse else short_amount(returned)
    yield "purse", f"{short_amount(purse)} for its calls; {back} have returned"
    spent, budget = (short_amount(int(answer[name])) for name in ("spent_wei", "budget_wei"))
    yield "own core", f"{spent} of at most {budget}, charged at its end"


def _job_fields(answer: dict[str, Any]) -> Iterator[tuple[str, object]]:
    yield "job", "not opened" if answer["job"] is None else answer["job"]
    yield "state", answer["state"] + (f", {answer['problem']}" if answer.get("problem") else "")
    if answer["lingering"]:
        yield "open", f"it {answer['lingering']}"
    if answer["detached"]:
        yield "open", f"it {answer['detached']}"
    yield "title", answer["title"]
    for line in confidentiality(answer["confidential"]):
        yield "enclaves", line
    if answer["native"]:
        yield "checks", answer["native"]
    if answer.get("choose"):
        yield "choose", answer["choose"]
    about = "about " if "created" in answer["unverified"] else ""
    yield "opened", f"{about}{answer['created']} by {person_name(parse_address(answer['requester']))}"
    if answer["core_hours"] is not None:
        yield "used", f"{hours_text(answer['core_hours'])} core hours"
    budget = short_amount(int(answer["budget_wei"]))
    if "budget_wei" in answer["unverified"]:
        budget = f"at least {budget}"
    yield "budget", f"{short_amount(int(answer['spent_wei']))} of {budget} spent"
    for line in answer["charges"]:
        yield "charge", line
    if earlier := int(answer["spent_earlier_wei"]):
        yield (
            "adopted",
            f"earlier scripts spent {short_amount(earlier)}, which only the amounts on chain include",
        )
    ends = [f"{answer[name]:,} {name}" for name in ("stopped", "failed") if answer[name]]
    if answer["done_but_failed"]:
        ends.insert(0, f"{answer['done_but_failed']:,} of them failed")
    if retried := answer.get("retried"):
        ends.append(f"{count_of(retried, 'attempt')} repeated")
    least = "at least " if answer["lacks_units"] else ""
    if answer["calls"]:
        yield "calls", f"{answer['calls_done']:,} of {answer['calls']:,} have returned or raised"
    if answer["units"] or not least:
        yield "units", ", ".join([f"{least}{answer['done']:,} of {answer['units']:,} done", *ends])
        yield "fuel", f"{least}{answer['fuel']:,}"
    if waits := answer.get("waits"):
        yield "waiting", "\n".join(waits)
    if usage := answer.get("usage"):
        if peak_bytes := usage["peak_memory_bytes"]:
            where = usage["peak_label"] and f", in {usage['peak_label']}"
            bound = "at least " if usage["lacks_peaks"] else ""
            yield "memory", f"{bound}{memory_size(peak_bytes)} at the peak{where}"
        yield "CPU time", f"{usage['cpu_seconds']:,.2f} s in {count_of(usage['attempts'], 'measured run')}"
    elif answer["native"] and answer["done"]:
        yield "memory", "not reported, like the CPU time"
    if answer["first_failure"]:
        count = answer["done_but_failed"]
        which = f"the first of {count:,}: " if count > 1 else ""
        yield "failure", which + answer["first_failure"]
    for each in answer.get("failed_on", ()):
        attempts = count_of(each["attempts"], "attempt")
        yield "failed on", f"{machine_of(each['miner'])}: {each['failed']:,} of {attempts}, retried or not"
    chain = answer["chain"]
    if chain is not None:
        yield (
            "on chain",
            f"{chain['state']}, opened in block {chain['opened_block']} (head {chain['head_block']})",
        )
    on_chain = {assignment["k"]: assignment for assignment in chain["places"]} if chain else {}
    for assignment in answer.get("places", []):
        line = (
            f"{count_of(assignment['units'], 'unit')}, {short_amount(int(assignment['earned_wei']))} earned"
        )
        if charged := on_chain.pop(assignment["k"], None):
            line += f", {short_amount(int(charged['committed_wei']))} on chain"
        line += f"; {assignment['state']}" + (f", {assignment['reason']}" if assignment["reason"] else "")
        yield f"miner {assignment['k']}", f"{machine_of(assignment['miner'])} {line}"
    for k, charged in on_chain.items():
        committed = short_amount(int(charged["committed_wei"]))
        yield f"miner {k}", f"{machine_of(charged['miner'])} {committed} on chain"
    if answer["audits"]:
        yield "checks", "; ".join(answer["audits"])
    for each in answer["disputes"]:
        yield "dispute", "\n".join(each["story"] + each["advice"])
