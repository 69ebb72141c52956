"""What each of Parsl's providers must be told to get one node with the cores, memory and GPUs of a job."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True, kw_only=True)
class System:
    """One batch system.

    Attributes
    ----------
    provider
        The class in ``parsl.providers``.
    prefix
        What begins a directive in a script.
    example
        A valid option, for messages.
    directives
        Templates for what the provider does not ask for. Each maps to the pattern of the options that replace
        it, where sites differ. One with ``{gpus}`` is only for jobs with GPUs.
    reserved
        The pattern of the options that would contradict a setting, or hide a job from the provider.
    forgotten
        The pattern of the status command's complaint about a job that has ended long ago.
    """

    provider: str
    prefix: str
    example: str
    directives: Mapping[str, str | None]
    reserved: str
    forgotten: str | None = None

    def problem_of(self, option: str) -> str:
        """Return what is wrong with an entry of ``options``, or nothing."""
        if not option.isprintable() or option.endswith("\\"):
            return "is not one plain line: give each option its own entry"
        if not re.match(r"-\S" if self.prefix else r"\+?[\w.]+ *=", option):
            return f'is not an option: use a form like "{self.example}"'
        if re.search(rf"(?:^|\s)(?:{self.reserved})", option):
            return "would change the job's size, time or reporting, which Noria sets: remove it"
        return ""


SYSTEMS: Final = {
    "slurm": System(
        provider="SlurmProvider",
        prefix="#SBATCH ",
        example="--partition=spare",
        directives={
            "--no-requeue": None,
            "--cpus-per-task={cores}": None,
            "--mem={mib}M": "--mem-per-",
            "--gres=gpu:{gpus}": r"--gres[= ]|--gpus|^-G",
        },
        reserved=r"-[tcnNaMWoe]|--(time|time-min|mem|cpus-per-task|ntasks|ntasks-per-node|nodes|array"
        r"|clusters?|requeue|parsable|wait|wrap|output|error)(?![\w-])",
        forgotten="Invalid job id",
    ),
    "pbspro": System(
        provider="PBSProProvider",
        prefix="#PBS ",
        example="-q spare",
        directives={"-r n": None},
        reserved=r"-[rJIz]|-l.*\b(walltime|select|ncpus|mem)=",
        forgotten="Unknown Job Id",
    ),
    "torque": System(
        provider="TorqueProvider",
        prefix="#PBS ",
        example="-q spare",
        directives={"-r n": None, "-l mem={mib}mb": r"\bpv?mem="},
        reserved=r"-[rtIz]|-l.*\b(walltime|nodes|mem)=",
        forgotten="Unknown Job Id",
    ),
    "lsf": System(
        provider="LSFProvider",
        prefix="#BSUB ",
        example="-q spare",
        directives={"-rn": None, '-R "rusage[mem={mib}MB/host]"': r"\bmem=", '-gpu "num={gpus}"': "-gpu "},
        reserved=r"-(W|n|nnodes|r|K|I|J)\b",
        forgotten="is not found",
    ),
    "grid-engine": System(
        provider="GridEngineProvider",
        prefix="#$ ",
        example="-q spare",
        directives={
            "-r n": None,
            "-pe smp {cores}": "-pe ",
            "-l mem_free={mib_per_core}M": r"(mem\w*|h_rss|h_data)=",
            "-l gpu={gpus}": r"gpu\w*=",
        },
        reserved=r"-(r|t|sync)\b|-l.*\bh_rt=",
    ),
    "condor": System(
        provider="CondorProvider",
        prefix="",
        example="accounting_group = spare",
        directives={
            "request_cpus = {cores}": None,
            "request_memory = {mib}": None,
            "request_gpus = {gpus}": None,
            "leave_in_queue = False": None,
            # The provider ignores the time, and HTCondor would start an evicted job again.
            "periodic_remove = (JobStatus == 1 && NumJobStarts > 0)"
            " || (JobStatus == 2 && time() - EnteredCurrentStatus > {seconds})": None,
        },
        reserved=r"^(?i:request_?(cpus|memory|gpus)|periodic_remove|leave_in_queue|executable|arguments)\b",
    ),
}
