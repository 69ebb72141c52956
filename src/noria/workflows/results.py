"""Does on this machine what Snakemake does around a local job: before it, and with its benchmark and logs."""

from __future__ import annotations

import re
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from snakemake.benchmark import BenchmarkRecord, write_benchmark_records
from snakemake.io import is_flagged

from noria.client.errors import MemoryLimitReached, OutOfFuel
from noria.market.requester.errors import BudgetSpent, NotFunded
from noria.workflows.guest import LACKED
from noria.workflows.orders import Measure
from noria.workflows.steps import product_name

LOG_LINES: Final = 20
LOG_BYTES: Final = 4096
ADVICE: Final[dict[type, str]] = {
    OutOfFuel: "it reached its time limit: raise the rule's resource runtime, which is 60 minutes by default",
    MemoryLimitReached: "it ran out of memory: raise the rule's resource mem_mb",
}
BUDGET: Final = "Set the run's budget with an option such as --noria-budget '500 NOR'"
NO_MODULE: Final = (
    "A Python module is missing: install it beside Snakemake and name it in --noria-packages, or add it to "
    "the conda environment if the rule has one"
)


async def clear_products(jobs: Sequence[Any]) -> None:
    """Remove the old outputs, so that none passes for a new one, and create the products' folders."""
    for job in jobs:
        await job.check_protected_output()
        await job.remove_existing_output()
        for file in job.products():
            if is_flagged(file, "update") and await file.exists():
                job.dag.workflow.persistence.backup_output(Path(file))
            Path(file).parent.mkdir(parents=True, exist_ok=True)


def write_benchmark(job: Any, measures: Sequence[Measure]) -> None:
    """Write a job's benchmark file. Its columns of virtual memory and of input and output stay empty."""
    records = []
    for seconds, cpu_seconds, peak_bytes in measures:
        record = BenchmarkRecord(
            running_time=seconds,
            max_rss=peak_bytes / 2**20 or None,
            cpu_usage=100 * cpu_seconds,
            cpu_time=cpu_seconds,
            input=job.input,
        )
        record.data_collected = True
        record.jobid = job.jobid
        record.rule_name = job.rule.name
        for name in ("wildcards", "params", "resources", "threads"):
            setattr(record, name, getattr(job, name))
        records.append(record)
    write_benchmark_records(records, str(job.benchmark), job.dag.workflow.output_settings.benchmark_extended)


def place_logs(jobs: Sequence[Any], kept: Path) -> list[str]:
    """Move a failed call's logs from the `kept` folder to their paths, and return their ends."""
    ends = []
    for name in dict.fromkeys(product_name(file) for job in jobs for file in job.log):
        if (kept / name).is_file():
            shutil.move(kept / name, name)
            if lines := _last_lines(Path(name)):
                ends.append("\n| ".join([f"The end of {name}:", *lines]))
    shutil.rmtree(kept, ignore_errors=True)
    return ends


def _last_lines(path: Path) -> list[str]:
    with path.open("rb") as file:
        file.seek(max(path.stat().st_size - LOG_BYTES, 0))
        return file.read().decode(errors="replace").splitlines()[-LOG_LINES:]


def reason_of(error: BaseException) -> str:
    """Say why a job has failed, in a rule's terms."""
    if isinstance(error, NotFunded | BudgetSpent):
        return f"{str(error).removesuffix('.')}. {BUDGET}"
    return ADVICE.get(type(error)) or str(error).removeprefix("run_job failed: ") or type(error).__name__


def lacked_programs(error: BaseException) -> list[str]:
    """Return the programs for whose lack a job has failed."""
    start, end = LACKED.split("{names}")
    names, found, _ = reason_of(error).partition(end)
    return re.findall(r"'([\w.+-]+)'", names) if found and names.startswith(start) else []


def hints_for(printed: Sequence[str]) -> list[str]:
    """Return the remedies for what a failed job has printed."""
    return [NO_MODULE] if any("No module named" in text for text in printed) else []
