"""One call of a Python script's function in the sandbox."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from noria.batch.folder import UnitFolder
from noria.batch.script import result_record, reviewed, script_unit
from noria.batch.units import STATUS_NAMES, UnitLimits, UnitNotOk, run_unit
from noria.cli.run.display import TERMINAL, print_record, show_log, summary, writer
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line
from noria.work.units.receipts import Status


def run_script(
    path: Path, function: str, output: Path | None, folder: UnitFolder, limits: UnitLimits, *, as_json: bool
) -> None:
    """Call a function without arguments. Its return value is the output and its printed text is the log.

    Raises
    ------
    OperationError
        If the function raised an exception, or the unit's status is not ok.
    """
    future = script_unit(path, function, folder, limits)
    with writer(output) as write:
        run_unit(path.name, lambda pool: pool.put(future), limits.seconds, TERMINAL)
        answer = reviewed(future.result(), future.unit_files, folder)
        if answer.failure is None and not as_json and answer.result is not None:
            write(json.dumps(answer.result, ensure_ascii=False).encode(errors="backslashreplace") + b"\n")
    record = future.record
    assert record is not None
    if as_json:
        report = result_record(answer, record.fuel, record.unit_id.hex(), future.files)
        print_record(report | {"seconds": round(record.seconds, 6)})
    else:
        show_log(record.log)
        if answer.failure is not None and answer.failure.traceback:
            show_log(answer.failure.traceback.encode(errors="backslashreplace"))
        ending = summary(record.status, record.fuel, record.seconds)
        if answer.failure is not None and record.status == Status.OK:
            ending = ending.replace(STATUS_NAMES[Status.OK], "raised an exception", 1)
        print(ending, file=sys.stderr)
    folder.save(future.unit_files, record.unit_id)
    folder.close()
    if answer.failure is not None:
        message = ": ".join(filter(None, (path.name, answer.failure.type, one_line(answer.failure.message))))
        raise UnitNotOk(record.status, message) if record.status != Status.OK else OperationError(message)
