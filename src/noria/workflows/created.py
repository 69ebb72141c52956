"""Finds the environment that Snakemake has already created for a ``conda:`` file."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Any

from snakemake.logging import logger

from noria.native.client.conda.option import CondaLocks
from noria.native.client.conda.pip_section import requirements_of
from noria.native.client.conda.recipes import RecipeError, read_text, recipe_of_text
from noria.native.conda.channels import own_channels, public_url
from noria.workflows.activated import pin_file_of
from noria.workflows.errors import RuleRefused
from noria.workflows.inputs import normal_name
from noria.workflows.reruns import MinersEnvironment


@cache
def as_created(dag: Any, spec: Any, file: Path) -> Path:
    """Return a pin file of that environment if miners can have the same, and otherwise the `file`."""
    prefix = Path(MinersEnvironment(dag.workflow, env_file=spec.file).address)
    done = prefix.with_suffix(".env_setup_done")
    if not done.exists():
        return file
    subdir = CondaLocks(is_local=dag.workflow.executor_settings.local).subdir
    try:
        recipe = recipe_of_text(read_text(file), subdir)
        # A file that asks pip for a URL or a folder must still be refused.
        _, included = requirements_of(recipe.pip, file.parent)
        # Snakemake keeps an environment although a file of -r has changed.
        if any((file.parent / name).stat().st_mtime > done.stat().st_mtime for name, _ in included):
            return file
        pins = pin_file_of(prefix)
        urls = recipe_of_text(pins.read_text(), subdir).specs
    except (RecipeError, RuleRefused):
        return file
    channels = [own_channels().get(name, public_url(name)) for name in (*recipe.channels, "conda-forge")]
    folders = tuple(f"{channel}/{folder}/" for channel in channels for folder in (subdir, "noarch"))
    if recipe.is_explicit or recipe.variables or not all(url.startswith(folders) for url in urls):
        return file
    logger.info(f"noria: jobs with {normal_name(file)} get exactly the packages of {normal_name(prefix)}")
    return pins
