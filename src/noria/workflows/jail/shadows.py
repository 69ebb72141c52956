"""Builds the folder of a ``shadow:`` rule as Snakemake's `Job.prepare` and `DAG.unshadow_output` do."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterable
from typing import Final

from noria.workflows.jail.orders import RuleStep

SHADOWS: Final = ".snakemake/shadow"


def working_folder(step: RuleStep) -> str:
    """Return the absolute path of the folder in which a step runs, which is new if it has a shadow."""
    if not step["shadow"]:
        return os.getcwd()
    os.makedirs(SHADOWS, exist_ok=True)
    shadow = os.path.abspath(tempfile.mkdtemp(dir=SHADOWS))
    if step["shadow"] == "shallow":
        _link_all(os.listdir(), shadow)
    elif step["shadow"] == "full":
        for parent, folders, files in os.walk(".", followlinks=True):
            folders[:] = [name for name in folders if name != ".snakemake"]
            os.makedirs(f"{shadow}/{parent}", exist_ok=True)
            _link_all((f"{parent}/{name}" for name in files), shadow)
    else:
        _lay_inputs(step, shadow)
    return shadow


def unshadow(step: RuleStep, folder: str) -> None:
    """Move the products that a step has left in its working `folder` to the project."""
    for name in step["products"] if step["shadow"] else ():
        made = os.path.join(folder, name)
        if not os.path.lexists(made) or os.path.realpath(made) == os.path.realpath(name):
            continue
        if os.path.islink(made) and os.path.isabs(text := os.readlink(made)):
            os.unlink(made)
            os.symlink(os.path.relpath(text, folder), made)
        shutil.move(made, name)


def _link_all(names: Iterable[str], shadow: str) -> None:
    for name in names:
        os.symlink(os.path.abspath(name), f"{shadow}/{name}")


def _lay_inputs(step: RuleStep, shadow: str) -> None:
    """Give a minimal shadow the folders of the rule's files, and its relative inputs."""
    inputs = {name for name in step["inputs"] if not os.path.isabs(name)}
    for name in [*inputs, *step["products"]]:
        if name.startswith("../"):
            raise RuntimeError(f"its minimal shadow cannot hold {name!r}: use an absolute path")
        os.makedirs(os.path.dirname(os.path.join(shadow, name)), exist_ok=True)
    for name in inputs:
        place = f"{shadow}/{name}"
        if step["shadow"] == "copy-minimal":
            shutil.copy(name, place)
        else:
            os.symlink(os.path.relpath(name, os.path.dirname(place)), place)
