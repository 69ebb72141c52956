"""Runs a job's steps. This module runs in the jail, with only the standard library."""

from __future__ import annotations

import locale
import os
import resource
import shlex
import shutil
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.workflows.orders import REMOVED, JobOrder, JobReport, Measure, RuleStep
from noria.workflows.stand_ins import StandIns

OWN_FOLDERS: Final = (".snakemake", ".noria", "__pycache__")
"""What programs write there is no result."""
SHOWN_MAX: Final = 5
UNDECLARED_MAX: Final = 1000
JAIL_PYTHON_VARIABLE: Final = "SNAKEMAKE_BLOCK_PYTHON"
"""This Python runs a ``run:`` block, whose bytecode fits no other."""
PYTHON_VARIABLE: Final = "SNAKEMAKE_SCRIPT_PYTHON"
SEARCH_VARIABLE: Final = "SNAKEMAKE_PACKAGES"
"""The Python that runs a script, and the folders in which it finds Snakemake after its own packages."""
CONDA_CONFLICTS: Final = ("R_LIBS", "PYTHONPATH", "PERLLIB", "PERL5LIB")
"""Snakemake removes these variables for a rule with a conda environment."""
NOT_FOUND: Final = ".snakemake/noria/not-found"
HANDLER_VARIABLE: Final = "BASH_FUNC_command_not_found_handle%%"
HANDLER: Final = '() {{ echo "$1: command not found" >&2; echo "$1" >> {path}; return 127; }}'
"""Bash goes on after a missing program in ``<(...)``, ``$(...)`` or a condition, so each one is noted."""
LACKED: Final = (
    "it starts {names}, which its machine lacks: add that to the rule's conda: file and pass --sdm conda, or "
    "give all rules an environment with --noria-conda FILE. For a program from pip, use --noria-packages"
)
USED: Final = (
    "it uses {names}, which it does not declare, and so did not get: add that to the rule's input or to "
    "--noria-files. If another rule writes it, add it to that rule's output too"
)
ABSENT: Final = (
    "it names {names}, which its machine lacks: add that to the rule's input or to --noria-files, ask the "
    "owners to offer it with --native-path, or make the rule local"
)


def run_job(order: JobOrder, moved: list[tuple[str, Path]]) -> JobReport:
    """Run a job. `moved` has the names that the steps expect for files that have arrived elsewhere.

    Raises
    ------
    RuntimeError
        If a step fails, or could have given another result on the user's machine.
    """
    steps = [step for layer in order["layers"] for step in layer]
    for name, path in moved:
        _put_back(name, path)
    _check_machine(order)
    stand_ins = StandIns()
    try:
        for step in steps:
            _prepare(step)
        os.makedirs(os.path.dirname(NOT_FOUND), exist_ok=True)
        Path(NOT_FOUND).write_bytes(b"")
        sent = _versions()
        stand_ins.lay(order["listing"])
        base = _variables(order["has_conda"])
        try:
            measures = [each for layer in order["layers"] for each in _run_layer(layer, base)]
        finally:
            # A step that has read a stand-in often fails, and this is then the true cause.
            if used := stand_ins.used():
                raise RuntimeError(USED.format(names=some(used))) from None
            if lacked := sorted(set(Path(NOT_FOUND).read_text(errors="replace").splitlines())):
                raise RuntimeError(LACKED.format(names=some(lacked))) from None
        gone = [*stand_ins.gone(), *(name for name in sent if not os.path.lexists(name))]
    finally:
        stand_ins.remove()
    return measures, _finish(steps, sent, gone)


def some(names: list[str]) -> str:
    """Name the first of some paths."""
    more = f" and {len(names) - SHOWN_MAX:,} more" if len(names) > SHOWN_MAX else ""
    return ", ".join(map(repr, names[:SHOWN_MAX])) + more


def _put_back(name: str, path: Path) -> None:
    if not os.path.lexists(name):
        os.makedirs(os.path.dirname(name) or ".", exist_ok=True)
        os.symlink(path, name)


def _check_machine(order: JobOrder) -> None:
    if absent := [name for name in order["expected"] if not os.access(name, os.F_OK)]:
        raise RuntimeError(ABSENT.format(names=some(absent)))
    if collation := order["collation"]:
        before = locale.setlocale(locale.LC_COLLATE)
        try:
            locale.setlocale(locale.LC_COLLATE, collation)
        except locale.Error:
            raise RuntimeError(
                f"its machine lacks your locale {collation}, and so would sort differently: start Snakemake "
                "with LC_ALL=C.UTF-8"
            ) from None
        locale.setlocale(locale.LC_COLLATE, before)


def _prepare(step: RuleStep) -> None:
    for name in [*step["products"], *step["scripts"]]:
        os.makedirs(os.path.dirname(name) or ".", exist_ok=True)
    os.makedirs(step["env"]["TMPDIR"], exist_ok=True)
    for name, content in step["scripts"].items():
        Path(name).write_bytes(content)
    for name in step["pipes"]:
        os.mkfifo(name)


def _variables(has_conda: bool) -> dict[str, str]:
    """Return the variables that all steps share."""
    variables = dict(os.environ)
    variables[SEARCH_VARIABLE] = variables.get("PYTHONPATH", "")
    variables[PYTHON_VARIABLE] = sys.executable
    variables[HANDLER_VARIABLE] = HANDLER.format(path=shlex.quote(os.path.abspath(NOT_FOUND)))
    variables[JAIL_PYTHON_VARIABLE] = sys.executable
    if has_conda:
        for name in CONDA_CONFLICTS:
            variables.pop(name, None)
        python = os.path.join(variables["CONDA_PREFIX"], "bin", "python")
        if os.access(python, os.X_OK):
            variables[PYTHON_VARIABLE] = python
    return variables


def _run_layer(layer: list[RuleStep], base: dict[str, str]) -> list[list[Measure]]:
    """Run steps at the same time. One that fails ends the others, which may wait for its pipe."""
    measures: list[list[Measure]] = [[] for _ in layer]
    running: dict[int, tuple[int, float]] = {}

    def start_next(index: int) -> None:
        step = layer[index]
        for command in step["commands"][len(measures[index]) :][:1]:
            began = time.monotonic()
            running[_spawn(step["shell"], command, base | step["env"])] = index, began

    try:
        for index in range(len(layer)):
            start_next(index)
        while running:
            pid, status, usage = os.wait4(-1, 0)
            if pid not in running:
                continue
            index, began = running.pop(pid)
            if code := os.waitstatus_to_exitcode(status):
                how = f"exited with status {code}" if code > 0 else f"was ended by signal {-code}"
                raise RuntimeError(f"its command {how}")
            seconds = time.monotonic() - began
            measures[index].append((seconds, usage.ru_utime + usage.ru_stime, _peak(usage.ru_maxrss)))
            start_next(index)
    finally:
        for pid in running:
            os.kill(pid, signal.SIGKILL)
    for name in (name for step in layer for name in step["touched"]):
        if name.endswith("/"):
            os.makedirs(name, exist_ok=True)
        elif not os.path.lexists(name):
            Path(name).touch()
    return measures


def _peak(kibibytes: int) -> int:
    """Return a command's peak in bytes; 0 if it is unknown, because the command has inherited this one's."""
    return kibibytes << 10 if kibibytes > resource.getrusage(resource.RUSAGE_SELF).ru_maxrss else 0


def _spawn(shell: str, command: str, variables: dict[str, str]) -> int:
    program = shutil.which(shell)
    if program is None:
        raise RuntimeError(f"its machine lacks the shell {shell}: add that to the rule's conda environment")
    # Python ignores these two signals, and a pipeline needs them.
    restored = signal.SIGPIPE, signal.SIGXFSZ
    return os.posix_spawn(program, [program, "-c", command], variables, setsigdef=restored)


def _versions() -> dict[str, tuple[int, int]]:
    """Return the size and the time of each file below the working folder."""
    found = {}
    for folder, folders, files in os.walk("."):
        folders[:] = [name for name in folders if name not in OWN_FOLDERS]
        for name in files:
            with suppress(OSError):
                status = os.lstat(f"{folder}/{name}")
                found[f"{folder}/{name}"[2:]] = status.st_size, status.st_mtime_ns
    return found


def _finish(
    steps: list[RuleStep], sent: dict[str, tuple[int, int]], gone: list[str]
) -> list[tuple[str, int]]:
    """Return the undeclared files that the steps have written, or that are `gone`."""
    for name in (name for step in steps for name in [*step["pipes"], *step["scripts"]]):
        Path(name).unlink(missing_ok=True)
    products = tuple(f"{name}/" for step in steps for name in step["products"])
    written = [(name, version[0]) for name, version in _versions().items() if sent.get(name) != version]
    written += [(name, REMOVED) for name in gone]
    undeclared = [(name, size) for name, size in written if not f"{name}/".startswith(products)]
    return undeclared[:UNDECLARED_MAX]
