"""Finds the environment that Snakemake has already created for a ``conda:`` file."""

from __future__ import annotations

import shlex
from collections.abc import Collection
from functools import cache
from pathlib import Path
from typing import Any, Final

from snakemake.deployment.conda import CondaEnvNameSpec
from snakemake.logging import logger

from noria.jail.conda.channels import own_channels, public_url
from noria.native.conda.option import CondaLocks
from noria.native.conda.pip_section import DirectRequirement, PipSection
from noria.native.conda.pip_solving import NoWheels
from noria.native.conda.recipes import RecipeError, read_text, recipe_of_text
from noria.primitives.system import is_linux
from noria.workflows.errors import RuleRefused
from noria.workflows.paths import normal_name
from noria.workflows.software.activated import JobEnvironment, named_prefix, pin_file_of, refuse_variables
from noria.workflows.software.environments import environment_file, uses_conda
from noria.workflows.software.reruns import MinersEnvironment

CREATE: Final = (
    "Jobs get such a package as files once the environment exists on this machine: run `snakemake --sdm "
    "conda --conda-create-envs-only{options}` with your other options, and then this again"
)
ACTIVATE: Final = (
    "Jobs get such a package as files once the environment exists on this machine: create it with conda, and "
    "give its folder to --noria-conda"
)
UNUSABLE: Final = "Miners cannot have a copy of the environment that Snakemake creates here, because {reason}"


def own_environment(job: Any, declared: Collection[str], *, has_gpus: bool) -> JobEnvironment | None:
    """Return the environment of a job's ``conda:``, as this machine has it if miners can have the same.

    The job gets the user's `declared` variables.
    """
    if not uses_conda(job.dag.workflow) or not (spec := job.conda_env_spec):
        return None
    if (file := environment_file(job)) is None:
        return _existing(spec, frozenset(declared))
    found = _created(job.dag, spec, file, has_gpus=has_gpus)
    return found if isinstance(found, JobEnvironment) else JobEnvironment(file)


def remedy_for(error: BaseException, job: Any, *, has_gpus: bool) -> str:
    """Say how a job gets the package for which its environment is refused; nothing after other errors."""
    if not isinstance(error.__context__, DirectRequirement | NoWheels):
        return ""
    if (file := environment_file(job)) is None:
        return ACTIVATE
    found = _created(job.dag, job.conda_env_spec, file, has_gpus=has_gpus)
    return found if isinstance(found, str) else ""


@cache
def _existing(spec: Any, declared: frozenset[str]) -> JobEnvironment:
    """Return the environment of this machine that a rule gives by its name or its folder."""
    prefix = named_prefix(spec.name) if isinstance(spec, CondaEnvNameSpec) else Path(spec.path)
    refuse_variables(prefix, declared)
    return JobEnvironment(pin_file_of(prefix), prefix)


@cache
def _created(dag: Any, spec: Any, file: Path, *, has_gpus: bool) -> JobEnvironment | str:
    """Return the created environment, or say why there is none for miners."""
    if has_gpus:
        return UNUSABLE.format(reason="conda chooses its packages for this machine, which may have no GPU")
    if not is_linux():
        return UNUSABLE.format(reason="this machine does not run Linux")
    prefix = Path(MinersEnvironment(dag.workflow, env_file=spec.file).address)
    done = prefix.with_suffix(".env_setup_done")
    folder = dag.workflow.deployment_settings.conda_prefix
    create = CREATE.format(options=f" --conda-prefix {shlex.quote(str(folder))}" if folder else "")
    if not done.exists():
        return create
    subdir = CondaLocks(is_local=dag.workflow.executor_settings.local).subdir
    try:
        recipe = recipe_of_text(read_text(file), subdir)
        section = PipSection.of(recipe, file.parent)
        # The pins would be looked up without that index, where they may be a stranger's packages.
        if section.indexes:
            return UNUSABLE.format(reason="its file names an index for pip")
        # Snakemake keeps an environment although a file of -r has changed.
        if any((file.parent / name).stat().st_mtime > done.stat().st_mtime for name, _ in section.included):
            return f"{create}. First delete {normal_name(prefix)} and {done.name}, which are outdated"
        pins = pin_file_of(prefix)
        urls = recipe_of_text(pins.read_text(), subdir).specs
    except RecipeError as error:
        return UNUSABLE.format(reason=f"its file {error}")
    except RuleRefused as error:
        return UNUSABLE.format(reason=error)
    channels = [own_channels().get(name, public_url(name)) for name in (*recipe.channels, "conda-forge")]
    folders = tuple(f"{channel}/{folder}/" for channel in channels for folder in (subdir, "noarch"))
    if recipe.is_explicit or recipe.variables:
        return UNUSABLE.format(reason="its file is a pin file, or sets variables")
    if not all(url.startswith(folders) for url in urls):
        return UNUSABLE.format(reason="it has packages of other channels or for another processor")
    logger.info(f"noria: jobs with {normal_name(file)} get exactly the packages of {normal_name(prefix)}")
    return JobEnvironment(pins, prefix)
