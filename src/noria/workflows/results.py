"""Does on this machine what Snakemake does around a local job: before it, and with its benchmark and logs."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping, Sequence, Set
from pathlib import Path
from typing import Any, Final

from snakemake.benchmark import BenchmarkRecord, write_benchmark_records
from snakemake.io import is_flagged

from noria.client.errors import MemoryLimitReached, OutOfFuel
from noria.client.files.inputs.snapshot import steps_of
from noria.client.files.outside import name_from
from noria.market.requester.errors import BudgetSpent, NotFunded
from noria.work.carried.lookup_guest import sent_name
from noria.workflows.errors import RuleRefused
from noria.workflows.inputs import normal_name
from noria.workflows.listing import is_inside
from noria.workflows.orders import Measure

LOG_LINES: Final = 20
LOG_BYTES: Final = 4096
ADVICE: Final[dict[type, str]] = {
    OutOfFuel: "it reached its time limit: raise the rule's resource runtime, which is 60 minutes by default",
    MemoryLimitReached: "it ran out of memory: raise the rule's resource mem_mb, if a machine has more",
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


def restore_details(
    jobs: Sequence[Any], sent: Set[str], links: Mapping[str, str], modes: Mapping[str, int]
) -> None:
    """Give the returned products the link texts and modes that a miner reports, or raise `RuleRefused`."""
    products = {normal_name(file) for job in jobs for file in (*job.output, *job.log)}
    for name, text in links.items():
        if _is_returned(name, products):
            _restore_link(Path(name), text, sent)
    for name, mode in modes.items():
        if _is_returned(name, products) and not Path(name).is_symlink():
            # No miner may open a path to all of this machine's users, or close it to its owner.
            Path(name).chmod(mode & 0o775 | (0o500 if Path(name).is_dir() else 0o400))


def _is_returned(name: str, products: Set[str]) -> bool:
    """Return whether a path is a product, or lies in one without a link on the way."""
    if "\0" in name or name != os.path.normpath(name) or not os.path.lexists(name):
        return False
    steps = steps_of(name)
    top = next((index for index, step in enumerate(steps) if step in products), None)
    return top is not None and not any(map(os.path.islink, steps[top:-1]))


def _restore_link(path: Path, text: str, sent: Set[str]) -> None:
    """Respell a link. It must lead where the checked one does, or to the sent file that it has copied."""
    if path.is_symlink() and str(path.readlink()) == text:
        return
    named = os.path.normpath(path.parent.resolve() / text.replace("\0", ""))
    real = os.path.realpath(named)
    allowed = [path] if path.is_symlink() else list(map(Path, sent))
    # A way through other places, or back out of a link, could lead elsewhere later.
    is_direct = named == real or is_inside(normal_name(named)) or normal_name(named) in sent
    is_plain = text.isprintable() and ".." not in text.lstrip("./").split("/")
    if not (text and is_direct and is_plain and real in map(os.path.realpath, allowed)):
        raise RuleRefused(
            f"its output {str(path)!r} is a link to {text!r:.200}, which is no input or output: "
            "declare that, or copy it"
        )
    status = path.lstat()
    path.unlink()
    path.symlink_to(text)
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)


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
    for name in dict.fromkeys(normal_name(file) for job in jobs for file in job.log):
        if (copy := kept / sent_name(name_from(Path.cwd(), name))).is_file():
            shutil.move(copy, name)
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


def hints_for(printed: Sequence[str]) -> list[str]:
    """Return the remedies for what a failed job has printed."""
    return [NO_MODULE] if any("No module named" in text for text in printed) else []
