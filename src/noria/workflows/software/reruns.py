"""Lets a changed ``conda:`` file rerun its rules.

Snakemake keeps a hash of each output's software, but leaves out the environments that it does not install.
Here they count too, with Snakemake's own hash, so that a change of the executor reruns nothing.
That hash covers neither the file of ``--noria-conda`` nor those that a ``pip:`` section includes with ``-r``,
so each output that they have served gets a record of its own.
"""

from __future__ import annotations

import hashlib
import shutil
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from snakemake.deployment.conda import CondaEnvFileSpec, Env
from snakemake.persistence import PersistenceBase
from snakemake.sourcecache import LocalSourceFile

from noria.jail.conda.locks import SUBDIRS
from noria.native.conda.pip_section import PipSection
from noria.native.conda.recipes import RecipeError, read_text, recipe_of_text
from noria.workflows.errors import RuleRefused
from noria.workflows.paths import STATE
from noria.workflows.software.environments import PIN_SUFFIX, common_environment, uses_conda

_COMMON: list[str | None] = [None]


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
    has_changed = PersistenceBase._software_stack_changed

    def software_stack_changed(persistence: Any, job: Any, file: Any = None) -> bool:
        return bool(has_changed(persistence, job, file)) or _has_common_changed(job, file)

    PersistenceBase._software_stack_changed = software_stack_changed


def choose_common(setting: str | None) -> None:
    """Note ``--noria-conda``, which a dry run does not give to its workflow."""
    _COMMON[:] = [setting]
    common_hash.cache_clear()


@cache
def common_hash() -> str:
    """Return the hash that this file had when the run first asked for it; nothing without one."""
    try:
        common = common_environment(_COMMON[0])
    except RuleRefused:
        # The executor refuses to start, and says why.
        return ""
    return (
        hashlib.sha256(common.file.read_bytes()).hexdigest() + _included_hash(common.file) if common else ""
    )


def _included_hash(file: Path) -> str:
    try:
        recipe = recipe_of_text(read_text(file), SUBDIRS["x86_64"])
        included = PipSection.of(recipe, file.parent).included
    except RecipeError:
        # A job that needs the file says why it is refused.
        return "unusable"
    return "".join(digest for _, digest in included)


def record_common(job: Any) -> None:
    """Note which of those files have served a finished job's outputs."""
    for record in map(_record_of, job.output):
        if digest := _own_hash(job):
            record.parent.mkdir(parents=True, exist_ok=True)
            record.write_text(digest)
        else:
            record.unlink(missing_ok=True)


def _has_common_changed(job: Any, file: Any) -> bool:
    # Only a rule that is marked as local counts, since a dry run takes every rule for one.
    if not (digest := _own_hash(job)) or job.rule.name in job.dag.workflow._localrules:
        return False
    record = _record_of(file)
    return record.exists() and record.read_text() != digest


def _own_hash(job: Any) -> str:
    return _first_hashes(job.dag, job.conda_env_spec)[1] if environment_hash(job) else common_hash()


def _record_of(file: Any) -> Path:
    return STATE / "common" / hashlib.sha256(bytes(Path(file))).hexdigest()


def _stand_in(job: Any) -> SimpleNamespace | None:
    digest = environment_hash(job)
    return SimpleNamespace(hash=digest) if digest else None


def environment_hash(job: Any) -> str | None:
    """Return the hash that a job's environment had when this run first asked for it."""
    if not uses_conda(job.dag.workflow) or not isinstance(job.conda_env_spec, CondaEnvFileSpec):
        return None
    return _first_hashes(job.dag, job.conda_env_spec)[0]


@cache
def _first_hashes(dag: Any, spec: Any) -> tuple[str, str]:
    """Return Snakemake's hash, and that of the included files. A pin file replaces these."""
    environment = MinersEnvironment(dag.workflow, env_file=spec.file)
    if environment.pin_file or not isinstance(spec.file, LocalSourceFile):
        return str(environment.hash), ""
    return str(environment.hash), _included_hash(Path(spec.file.get_path_or_uri(secret_free=True)))
