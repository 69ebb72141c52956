"""Submits, polls and cancels batch jobs, through `noria.fleet.batch.provider`."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, Literal, TypeAlias

from noria.fleet.batch.profiles import Profile
from noria.fleet.batch.script import directives
from noria.fleet.batch.systems import SYSTEMS
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line

COMMAND_SECONDS: Final = 120
JOB_ID: Final = r"\A[0-9][\w.@-]{0,200}\Z"
"""Parsl gives ids to a shell without quotes."""
_VARIABLES: Final = re.compile(
    r"PATH|HOME|USER|LOGNAME|LANG|LC_\w+|TZ|LD_LIBRARY_PATH|PYTHONPATH|KRB5CCNAME|NORIA_CACHE|XDG_CACHE_HOME"
    r"|SLURM_CONF(_SERVER)?|PBS_(CONF_FILE|DEFAULT|SERVER|EXEC)|LSF_\w+DIR|SGE_(ROOT|CELL|\w+_PORT)|CONDOR_CONFIG"
)
"""Slurm and LSF copy the environment into the job, and the miner's may hold passwords."""

State: TypeAlias = Literal["waiting", "running", "ended", "broken"]
"""A broken job may still be in the queue: Parsl also calls some held and suspended jobs failed."""
_STATES: Final[dict[str, State]] = {
    "RUNNING": "running",
    "COMPLETED": "ended",
    "TIMEOUT": "ended",
    "FAILED": "broken",
    "CANCELLED": "broken",
}


class BatchFailure(OperationError):
    """A command of the batch system has failed."""


class NoAnswer(BatchFailure):
    """A command of the batch system may or may not have had its effect."""


class Queue:
    """One batch system. Each method blocks for at most `limit_seconds`, and may raise `BatchFailure`."""

    def __init__(self, system: str, limit_seconds: float = COMMAND_SECONDS) -> None:
        self._name = system
        self._limit_seconds = limit_seconds

    def submit(self, profile: Profile, folder: Path, commands: str) -> str:
        """Write a script into `folder`, submit it, and return the job's id."""
        gpus = f":gpus={profile.gpus}" if profile.gpus else ""
        # Torque's provider writes the tasks after "nodes=1:ppn=", which is also where GPUs go.
        tasks = f"{profile.cores}{gpus}" if self._name == "torque" else 1
        job = self._ask("submit", _arguments(profile), folder=str(folder), commands=commands, tasks=tasks)
        if not isinstance(job, str) or not re.match(JOB_ID, job):
            raise NoAnswer(f"{self._name} answered {job!r:.80} instead of a job's id: look at its queue")
        return job

    def states(self, jobs: Sequence[str]) -> list[State]:
        """Return the state of each job. One that the batch system has forgotten has ended."""
        return [_STATES.get(name, "waiting") for name in self._ask("status", {}, jobs=jobs)]

    def cancel(self, jobs: Sequence[str]) -> None:
        """Cancel jobs."""
        self._ask("cancel", {}, jobs=jobs)

    def _ask(self, action: str, arguments: dict[str, Any], **request: Any) -> Any:
        system = SYSTEMS[self._name]
        request.update(
            action=action, arguments=arguments, provider=system.provider, forgotten=system.forgotten
        )
        with subprocess.Popen(
            [sys.executable, "-P", Path(__file__).with_name("provider.py")],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            cwd=request.get("folder", "/"),
            env={name: value for name, value in os.environ.items() if _VARIABLES.fullmatch(name)},
            start_new_session=True,
        ) as child:
            try:
                output = child.communicate(json.dumps(request).encode(), self._limit_seconds)[0]
            except subprocess.TimeoutExpired:
                os.killpg(child.pid, signal.SIGKILL)
                raise NoAnswer(f"{self._name} has not answered in {self._limit_seconds:g} s") from None
        try:
            reply = json.loads(output)
        except ValueError:
            raise NoAnswer(f"Parsl's process ended with status {child.returncode}") from None
        if "error" in reply:
            raise BatchFailure(one_line(reply["error"])[:1_000])
        return reply["value"]


def _arguments(profile: Profile) -> dict[str, Any]:
    hours, minutes = divmod(profile.seconds // 60, 60)
    gpus = f":ngpus={profile.gpus}" if profile.gpus else ""
    special: dict[str, dict[str, Any]] = {
        "slurm": {"exclusive": False},
        "pbspro": {
            "cpus_per_node": profile.cores,
            "select_options": f"mem={profile.memory_bytes >> 20}mb{gpus}",
        },
        "lsf": {
            "request_by_nodes": False,
            "cores_per_block": profile.cores,
            "cores_per_node": profile.cores,
            # By default, bsub reads directives only from its standard input.
            "bsub_redirection": True,
        },
    }
    return {
        "walltime": f"{hours:02}:{minutes:02}:00",
        "scheduler_options": directives(profile),
        **special.get(profile.system, {}),
    }
