"""Submits, lists and cancels batch jobs. Parsl writes their scripts, in `noria.cluster.jobqueue.provider`."""

from __future__ import annotations

import json
import os
import re
import select
import shlex
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from noria.cluster.jobqueue.commands import BatchFailure, BatchSystemSilent, CommandRunner, ScriptNotWritten
from noria.cluster.jobqueue.dialects import DIALECTS, JOB_ID, QueueEntry
from noria.cluster.jobqueue.options import request_of
from noria.cluster.jobqueue.profiles import Profile
from noria.cluster.jobqueue.script import directives
from noria.cluster.jobqueue.systems import SYSTEMS
from noria.cluster.jobqueue.variables import batch_environment
from noria.primitives.text import one_line

JOB_NAME: Final = r"noria-[0-9a-f]{12}"
"""The pattern of a job's name, which ends with the id of its ticket."""
ANSWER_SECONDS: Final = 120
REASON_CHARACTERS_MAX: Final = 300


def clusters_of(profile: Profile) -> str:
    """Return the clusters to which a profile's jobs may go, with commas, or nothing for the usual one."""
    pattern = DIALECTS[profile.system].remote_option
    names = re.findall(pattern, "\n".join(request_of(profile).lines)) if pattern else []
    if profile.system == "slurm":
        # sbatch prefers the variable to the script's directives.
        names = re.findall(r"[\w.,-]+", os.environ.get("SLURM_CLUSTERS", "")) or names
    return names[-1] if names else ""


class BatchQueue:
    """The interface to this machine's batch systems: it submits, lists and cancels jobs, for one thread.

    Each method waits at most `limit_seconds` for a command, and may raise `BatchFailure`. A failure never
    shows that the command had no effect.
    """

    def __init__(self, limit_seconds: float = ANSWER_SECONDS) -> None:
        self.limit_seconds = limit_seconds
        self._runner = CommandRunner()
        self._child: subprocess.Popen[bytes] | None = None

    def submit(self, profile: Profile, folder: Path, commands: str, name: str) -> str:
        """Write a script into `folder`, submit it as the job `name`, and return the job's id."""
        dialect = DIALECTS[profile.system]
        line = self._write_script(profile, folder, commands, name)
        program = line.split()[0]
        answer = self._run(program, line, purpose=name, folder=folder)
        # Warnings may surround the line. Without its end, the id may be cut.
        found = re.search(rf"{dialect.submitted}[ \r]*\n", answer, re.MULTILINE)
        if found is None:
            raise BatchSystemSilent(f"{program} answered {answer.strip()!r:.80} instead of a job's id")
        cluster = found.groupdict().get("cluster")
        return found["id"] + dialect.id_suffix + (f"@{cluster}" if cluster else "")

    def listing(self, system: str, clusters: str = "") -> list[QueueEntry]:
        """Return this user's jobs, on the usual cluster or on `clusters`. It may lack some.

        The batch system may add to the name that a job was submitted with.
        """
        dialect = DIALECTS[system]
        line = dialect.remote_listing.format(clusters=shlex.quote(clusters)) if clusters else dialect.listing
        answer = self._run(dialect.lister, line, harmless=dialect.no_jobs)
        try:
            if answer and not answer.endswith("\n"):
                raise ValueError("it ends in the middle of a line")
            entries = dialect.read(answer)
        except ValueError as error:
            problem = one_line(str(error))[:REASON_CHARACTERS_MAX]
            raise BatchSystemSilent(f"the answer of {dialect.lister} cannot be read: {problem}") from error
        for entry in entries:
            if found := re.search(JOB_NAME, entry.name):
                # A submission that is still under way could only double this job.
                self._runner.abandon(found[0])
        return [self._explained(system, entry) for entry in entries if re.match(JOB_ID, entry.id)]

    def cancel(self, system: str, jobs: Sequence[str]) -> None:
        """Cancel the jobs with these ids. Some systems fail if one of them has already ended."""
        groups = dict[str, list[str]]()
        for job in jobs:
            number, _, cluster = job.partition("@") if system == "slurm" else (job, "", "")
            groups.setdefault(cluster, [f"--clusters={cluster}"] if cluster else []).append(number)
        for words in groups.values():
            line = DIALECTS[system].cancel.format(jobs=shlex.join(words))
            self._run(line.split()[0], line)

    def close(self) -> None:
        """End the child process and all commands. A later request starts others."""
        self._runner.close()
        self._end_child()

    def _explained(self, system: str, entry: QueueEntry) -> QueueEntry:
        reason = entry.reason
        if system == "grid-engine" and entry.state == "broken" and re.search(JOB_NAME, entry.name):
            # Its listing has no reasons.
            with suppress(BatchFailure):
                details = self._run("qstat", f"qstat -j {entry.id}")
                reason = "; ".join(re.findall(r"(?m)^error reason[\s\d]*:\s*(.*)", details))
        return replace(entry, reason=one_line(reason)[:REASON_CHARACTERS_MAX])

    def _run(
        self, program: str, line: str, *, purpose: str = "", folder: Path = Path("/"), harmless: str = ""
    ) -> str:
        variables = batch_environment()
        if program != "sbatch":
            # A recorded job stays where it is, whatever the variable says now.
            variables.pop("SLURM_CLUSTERS", None)
        try:
            done = self._runner.run(purpose or line, line, folder, variables, self.limit_seconds)
        except OSError as error:
            raise BatchFailure(f"{program} cannot be started: {error}") from error
        if done is None:
            raise BatchSystemSilent(f"{program} has not answered in {self.limit_seconds:g} s")
        said = done.stderr.strip() or done.stdout.strip()
        if done.status and not (harmless and re.fullmatch(harmless, said)):
            raise BatchFailure(f"{program} ended with status {done.status}: {one_line(said[-600:])}")
        return done.stdout

    def _write_script(self, profile: Profile, folder: Path, commands: str, name: str) -> str:
        """Return the command that submits the script."""
        system = SYSTEMS[profile.system]
        arguments = _arguments(profile)
        if naming := DIALECTS[profile.system].naming:
            arguments["scheduler_options"] += f"\n{system.prefix}{naming.format(name=name)}"
        # Torque's provider writes the tasks after "nodes=1:ppn=", which is also where GPUs and properties go.
        node = ":".join([str(profile.cores), *request_of(profile).node])
        request = {
            "provider": system.provider,
            "arguments": arguments,
            "folder": str(folder),
            "commands": commands,
            "tasks": node if profile.system == "torque" else 1,
            "name": name,
        }
        try:
            reply = json.loads(self._exchange(json.dumps(request).encode()))
        except TimeoutError as error:
            raise BatchSystemSilent(
                f"Parsl has written no script into {folder} in {ANSWER_SECONDS} s"
            ) from error
        except (OSError, ValueError) as error:
            raise BatchSystemSilent("Parsl's process has died: check this machine's limits") from error
        if "error" in reply:
            reason = one_line(reply["error"])[:1_000]
            raise ScriptNotWritten(f"the job's script cannot be written into {folder}: {reason}")
        return str(reply["value"])

    def _end_child(self) -> None:
        if self._child is not None:
            with suppress(OSError), self._child:
                if self._child.returncode is None:
                    os.killpg(self._child.pid, signal.SIGKILL)
            self._child = None

    def _exchange(self, line: bytes) -> bytes:
        if self._child is None or self._child.poll() is not None:
            self._end_child()
            self._child = _start_child()
        assert self._child.stdin is not None
        assert self._child.stdout is not None
        try:
            self._child.stdin.write(line + b"\n")
            self._child.stdin.flush()
            answers = select.poll()
            answers.register(self._child.stdout, select.POLLIN)
            if not answers.poll(ANSWER_SECONDS * 1000):
                raise TimeoutError
            return self._child.stdout.readline()
        except BaseException:
            # A late answer would pass for that of the next request.
            self._end_child()
            raise


def _start_child() -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-P", Path(__file__).with_name("provider.py")],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        env=batch_environment(),
        start_new_session=True,
    )


def _arguments(profile: Profile) -> dict[str, Any]:
    hours, minutes = divmod(profile.seconds // 60, 60)
    special: dict[str, dict[str, Any]] = {
        "slurm": {"exclusive": False},
        "pbspro": {
            "cpus_per_node": profile.cores,
            "select_options": ":".join(request_of(profile).node),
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
