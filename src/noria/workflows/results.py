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
from noria.client.files.outside import name_from
from noria.market.requester.errors import BudgetSpent, NotFunded
from noria.native.files.failed_files import TAIL_START
from noria.work.carried.lookup_guest import sent_name
from noria.workflows.jail.orders import Measure
from noria.workflows.paths import is_inside, normal_name
from noria.workflows.steps import tmpdir_of

LOG_LINES: Final = 20
LOG_BYTES: Final = 4096
ADVICE: Final[dict[type, str]] = {
    OutOfFuel: "it reached its time limit: raise the rule's resource runtime, which is 60 minutes by default",
    MemoryLimitReached: "it ran out of memory: raise the rule's resource mem_mb, if a machine has more",
}
BUDGET: Final = "Set the run's budget with an option such as --noria-budget '500 NOR'"
NO_MODULE: Final = (
    "A Python module is missing: install it beside Snakemake and name it in --noria-packages, or add it to "
    "the conda environment if the rule has one. Name a loose module in --noria-files"
)
HINTS: Final = {
    "No module named": NO_MODULE,
    "Read-only file system": "Outside the project, a job can write only to the folders of --noria-files",
    "not a git repository": "Git sees no repository: pass --noria-files .git, which sends its whole history",
}


async def clear_products(jobs: Sequence[Any]) -> None:
    """Remove the old outputs, so that none passes for a new one, and create the products' folders."""
    for job in jobs:
        await job.check_protected_output()
        await job.remove_existing_output()
        if is_inside(tmpdir := normal_name(tmpdir_of(job))):
            Path(tmpdir).mkdir(parents=True, exist_ok=True)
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
    # A miner may have left a link there.
    Path(job.benchmark).unlink(missing_ok=True)
    write_benchmark_records(records, str(job.benchmark), job.dag.workflow.output_settings.benchmark_extended)


def place_logs(jobs: Sequence[Any], kept: Path) -> list[str]:
    """Copy a failed call's logs from the `kept` folder to their paths, and return their ends."""
    ends = []
    for name in dict.fromkeys(normal_name(file) for job in jobs for file in job.log):
        # The job may have written it through a link to its folder.
        places = name, Path(name).parent.resolve() / Path(name).name
        copies = (kept / sent_name(name_from(Path.cwd(), place)) for place in places)
        if copy := next(filter(Path.is_file, copies), None):
            # Another job may have returned this log as a link, which a copy would follow.
            Path(name).unlink(missing_ok=True)
            shutil.copyfile(copy, name)
            if lines := _last_lines(Path(name)):
                ends.append("\n| ".join([f"The end of {name}:", *lines]))
    return ends


def _last_lines(path: Path) -> list[str]:
    with path.open("rb") as file:
        file.seek(max(path.stat().st_size - LOG_BYTES, 0))
        return file.read().decode(errors="replace").splitlines()[-LOG_LINES:]


def reason_of(error: BaseException) -> str:
    """Say why a job has failed, in a rule's terms."""
    if isinstance(error, NotFunded | BudgetSpent):
        return f"{str(error).removesuffix('.')}. {BUDGET}"
    text = str(error).removeprefix("run_job failed: ")
    return ADVICE.get(type(error)) or in_rules_terms(text) or type(error).__name__


def in_rules_terms(message: str) -> str:
    """Let an executor's advice name what a Snakefile or Snakemake's command line has."""
    message = re.sub(r"\bfiles=( \(--files\))?", "--noria-files", message)
    message = re.sub(r'allow=\["(\w+)"\] \(--allow \w+\)', r"--noria-allow \1", message)
    message = message.replace(", and all else that the call writes,", "")
    return re.sub(r"\b(writes|outputs)=( \(--writes\))?", "the rule's output", message)


def hints_for(printed: Sequence[str]) -> list[str]:
    """Return the remedies for what a failed job has printed."""
    return [hint for sign, hint in HINTS.items() if any(sign in text for text in printed)]


def side_logs(error: BaseException, jobs: Sequence[Any]) -> list[str]:
    """Return the ends of a failed job's other text files, which do not return."""
    logs = tuple(f"{TAIL_START}{normal_name(file)}:" for job in jobs for file in job.log)
    notes = (note for note in getattr(error, "__notes__", ()) if note.startswith(TAIL_START))
    return [note for note in notes if not note.startswith(logs)]
