"""Finds a case, runs its unit again, and prints both."""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import suppress
from typing import Any, Final

from noria._core import CacheFailure, MachineFailure
from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.court import views
from noria.bindings.court.calls import COURT
from noria.bindings.court.events import REVEALED_TOPIC, Revealed, decode_event
from noria.bindings.court.values import CONVICTIONS_MAX, MAJORITY, SEATS, Answer, Case, Stage
from noria.cli.run.display import run_unit
from noria.cli.shared.node_access import requester_access
from noria.client.disputes.report import stage_text
from noria.client.job.setup import installed_source
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import short_amount
from noria.primitives.error_text import describe
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.hexes import format_data
from noria.primitives.types import Hash32
from noria.work.units.ids import blob_id

SEARCHED_CASES: Final = 256
_NUMBER: Final = re.compile(r"[0-9]{1,7}")
"""Eight digits are the start of a unit id, as other commands print it."""
_UNIT: Final = re.compile(r"(?:0x)?([0-9a-f]{4,64})(?:…|\.\.\.)?")


def show_case(name: str | None, node: str | None, *, run: bool, json_output: bool) -> None:
    """Print a case. Raise `OperationError` if it does not exist, or if this machine contradicts its jury."""
    case, answers, jurors, unit_input = asyncio.run(_read(node, _parse(name)))
    result = next((answer for answer, seats in answers.items() if seats >= MAJORITY), None)
    if case.stage < Stage.OVER or case.is_void:
        result = None
    local, problem = _run(case, unit_input) if run else (None, "--no-run")
    values = {
        "case": case.number,
        "stage": case.stage.name.lower(),
        "void": case.is_void,
        "unit": format_data(case.unit_id),
        "program": format_data(case.program_id),
        "fuel_limit": case.fuel_limit,
        "asker": checksum_address(case.asker),
        "asked_block": case.asked_block,
        "deposit_wei": str(case.deposit),
        "convictions": case.convictions,
        "answers": [
            _values(answer) | {"seats": seats, "jurors": _supporters(answer, jurors)}
            for answer, seats in answers.items()
        ],
        "result": result and _values(result),
        "local": local and _values(local),
        "local_problem": problem,
    }
    if json_output:
        print(json.dumps(values, indent=2))
    else:
        _print(case, values)
    if result and local and result != local:
        raise OperationError(
            "this machine contradicts the jury: run this command on another machine to compare"
        )


def _parse(name: str | None) -> int | str | None:
    if name is None:
        return None
    if _NUMBER.fullmatch(text := name.strip().lower()):
        return int(text)
    if match := _UNIT.fullmatch(text):
        return match[1]
    raise BadArgument(f"CASE must be a number or 4 to 64 hexadecimal digits of a unit id, not {name!r:.80}")


async def _read(
    node: str | None, wanted: int | str | None
) -> tuple[Case, dict[Answer, int], list[Revealed], bytes | None]:
    async with requester_access(node) as access:
        case = await _find(access, wanted)
        jurors = []
        unit_input = None
        # The node may have pruned the events.
        with suppress(ChainAccessError):
            unit_input = await views.read_input(access, case)
            if case.drawn_block:
                topics = [[REVEALED_TOPIC], [Hash32(case.number.to_bytes(32))]]
                last = min(case.last_reveal_block, (await access.head()).number)
                logs = await access.logs([COURT], topics, min(case.last_seal_block, last), last)
                jurors = [event for log in logs[:SEATS] if isinstance(event := decode_event(log), Revealed)]
        return case, await views.read_answers(access, case.number), jurors, unit_input


async def _find(access: ChainAccess, wanted: int | str | None) -> Case:
    if not (count := await views.read_case_count(access)):
        raise OperationError("the court has had no case yet")
    if not isinstance(wanted, str):
        if case := await views.read_case(access, count if wanted is None else wanted):
            return case
        raise BadArgument(f"there is no case {wanted}: the latest is {count}")
    if len(wanted) == 64:
        if case := await views.read_latest_case(access, bytes.fromhex(wanted)):
            return case
        raise BadArgument(f"unit 0x{wanted} has no case: see `noria job disputes`")
    for number in range(count, max(0, count - SEARCHED_CASES), -1):
        if (case := await views.read_case(access, number)) and case.unit_id.hex().startswith(wanted):
            return case
    raise BadArgument(f"no recent case is about unit {wanted}: give the whole id, or the case's number")


def _run(case: Case, unit_input: bytes | None) -> tuple[Answer | None, str]:
    """Return this machine's answer, or None and the reason."""
    if unit_input is None:
        return None, "the node no longer has the input; name an archive node with --node"
    if (source := installed_source(case.program_id)) is None:
        return None, "this machine does not have the program; see `noria runtime --help`"
    try:
        unit = run_unit("running the unit", lambda pool: pool.submit(source, unit_input, case.fuel_limit))
        outcome = unit.result()
    except (CacheFailure, MachineFailure) as error:
        return None, describe(error)
    return Answer(outcome.status, blob_id(outcome.output), outcome.fuel), ""


def _values(answer: Answer) -> dict[str, Any]:
    return {
        "status": answer.status.name.lower(),
        "output_id": format_data(answer.output_id),
        "fuel": answer.fuel,
    }


def _supporters(answer: Answer, jurors: list[Revealed]) -> dict[str, int]:
    return {
        checksum_address(each.juror): each.seats
        for each in jurors
        if (each.status, each.output_id, each.fuel) == (answer.status, answer.output_id, answer.fuel)
    }


def _print(case: Case, values: dict[str, Any]) -> None:
    def row(name: str, text: object) -> None:
        print(f"{name and name + ':':<14}{text}")

    def text(answer: dict[str, Any]) -> str:
        return f"{answer['status']}, output {answer['output_id'][:18]}…, {answer['fuel']:,} fuel"

    row("case", f"{case.number}, {values['stage']}: {stage_text(case)}")
    row("unit", values["unit"])
    row("program", f"{values['program']}, at most {case.fuel_limit:,} fuel")
    row("opened", f"in block {case.asked_block} by {values['asker']}, deposit {short_amount(case.deposit)}")
    for answer in values["answers"]:
        row("answer", f"{answer['seats']} of {SEATS} seats: {text(answer)}")
        for juror, seats in answer["jurors"].items():
            row("", f"{seats:>3} {juror}")
    if result := values["result"]:
        row("result", text(result))
        row("convictions", f"{case.convictions} of at most {CONVICTIONS_MAX}")
    elif case.is_void:
        row("result", "void: a hard fork has changed the results of units")
    else:
        row("result", "none yet" if case.stage < Stage.OVER else f"none: no answer has {MAJORITY} seats")
    if local := values["local"]:
        row("this machine", "the same result" if local == result else text(local))
    else:
        row("this machine", f"not run: {values['local_problem']}")
