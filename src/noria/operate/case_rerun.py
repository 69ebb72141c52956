"""Runs the unit of a court's case again, to check the jury."""

from __future__ import annotations

from noria._core import CacheFailure, MachineFailure
from noria.batch.reporting import QUIET, BatchReporter
from noria.batch.units import run_unit
from noria.bindings.court.values import Answer
from noria.client.disputes.cases import CaseRecord
from noria.client.job.setup import installed_source
from noria.primitives.diagnostics.error_text import describe
from noria.work.units.ids import blob_id


def rerun_case(record: CaseRecord, reporter: BatchReporter = QUIET) -> tuple[Answer | None, str]:
    """Return this machine's answer, or None and the reason."""
    case = record.case
    unit_input = record.unit_input
    if unit_input is None:
        return None, "the node no longer has the input; name an archive node with --node"
    if (source := installed_source(case.program_id)) is None:
        return None, "this machine does not have the program; see `noria runtime --help`"
    try:
        unit = run_unit(
            "running the unit",
            lambda pool: pool.submit(source, unit_input, case.fuel_limit),
            reporter=reporter,
        )
        outcome = unit.result()
    except (CacheFailure, MachineFailure) as error:
        return None, describe(error)
    return Answer(outcome.status, blob_id(outcome.output), outcome.fuel), ""
