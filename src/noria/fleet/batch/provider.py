"""The child process that lets one of Parsl's providers submit, poll or cancel.

It answers each line of JSON from `noria.fleet.batch.queue` with one line, and remembers no job. So Parsl and
its dependencies never enter the process that holds the keys.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from contextlib import redirect_stdout
from functools import partial
from importlib import import_module
from typing import Any


def answer(request: dict[str, Any]) -> Any:
    """Return a new job's id, or the names of the jobs' states. Cancelling returns nothing."""
    launcher = import_module("parsl.launchers").SimpleLauncher()
    kind = getattr(import_module("parsl.providers"), request["provider"])
    provider = kind(launcher=launcher, **request.get("arguments", {}))
    # The provider of LSF calls its base class directly.
    base = import_module("parsl.providers.cluster_provider").ClusterProvider
    original = base.execute_wait
    base.execute_wait = staticmethod(partial(_execute, request.get("folder", "/"), request["forgotten"]))
    try:
        return _act(provider, request)
    finally:
        base.execute_wait = original


def _act(provider: Any, request: dict[str, Any]) -> Any:
    if request["action"] == "submit":
        provider.script_dir = request["folder"]
        return provider.submit(request["commands"], request["tasks"], "noria")
    # A provider knows only the jobs that it has submitted itself.
    states = import_module("parsl.jobs.states")
    unlisted = states.JobStatus(states.JobState.UNKNOWN)
    for job in request["jobs"]:
        provider.resources[job] = {"status": unlisted, "job_stdout_path": None, "job_stderr_path": None}
    if request["action"] == "cancel":
        provider.cancel(request["jobs"])
        return None
    return ["COMPLETED" if each is unlisted else each.state.name for each in provider.status(request["jobs"])]


def _execute(folder: str, forgotten: str | None, command: str) -> tuple[int, str, str]:
    """Run a provider's command, and raise if it fails.

    Otherwise some providers would report all jobs as ended, and others would keep a forgotten job for ever.
    """
    done = subprocess.run(
        command, shell=True, cwd=folder, input="", capture_output=True, text=True, errors="replace"
    )
    complaints = done.stderr.strip().splitlines()
    is_harmless = forgotten and complaints and all(re.search(forgotten, line) for line in complaints)
    if done.returncode and not is_harmless:
        said = done.stderr.strip() or done.stdout.strip()
        raise ChildProcessError(f"{command.split()[0]} ended with status {done.returncode}: {said[-600:]}")
    return 0, done.stdout, done.stderr


def main() -> None:
    """Answer requests until standard input ends."""
    for line in sys.stdin:
        try:
            with redirect_stdout(sys.stderr):
                reply = {"value": answer(json.loads(line))}
        except Exception as error:
            reply = {"error": str(error) or repr(error)}
        print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    main()
