"""Lets a changed ``conda:`` file rerun its rules.

Snakemake keeps a hash of each output's software, but leaves out the environments that it does not install.
Here they count too, with Snakemake's own hash, so that a change of the executor reruns nothing.
"""

from __future__ import annotations

import shutil
from functools import cache
from types import SimpleNamespace
from typing import Any

from snakemake.deployment.conda import CondaEnvFileSpec, Env
from snakemake.persistence import PersistenceBase

from noria.workflows.software import PIN_SUFFIX, uses_conda


class MinersEnvironment(Env):  # type: ignore[misc]
    """An environment that only miners install. Its base would ask a conda program for the platform."""

    @property
    def pin_file(self) -> Any:
        """The pin file for the miners' platform, if there is one."""
        return self._get_aux_file(PIN_SUFFIX, "It therefore has no pin file.")


@cache
def count_environments() -> None:
    """Extend Snakemake's hash. It chooses the jobs before it makes an executor, and a dry run makes none."""
    if not shutil.which("conda"):
        # A dry run takes every rule for a local one, and hashes its environment itself.
        Env.pin_file = MinersEnvironment.pin_file
    original = PersistenceBase._software_stack_hash

    def software_stack_hash(persistence: Any, job: Any) -> Any:
        software = SimpleNamespace(
            conda_env=job.conda_env or _stand_in(job),
            container_img_url=job.container_img_url,
            env_modules=job.env_modules,
        )
        return original(persistence, software)

    PersistenceBase._software_stack_hash = software_stack_hash


def _stand_in(job: Any) -> SimpleNamespace | None:
    digest = environment_hash(job)
    return SimpleNamespace(hash=digest) if digest else None


def environment_hash(job: Any) -> str | None:
    """Return the hash that a job's environment had when this run first asked for it."""
    if not uses_conda(job.dag.workflow) or not isinstance(job.conda_env_spec, CondaEnvFileSpec):
        return None
    return _first_hash(job.dag, job.conda_env_spec)


@cache
def _first_hash(dag: Any, spec: Any) -> str:
    return str(MinersEnvironment(dag.workflow, env_file=spec.file).hash)
