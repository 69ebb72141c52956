"""Answers what a workflow's jobs read and write, and so which paths a call may get or leave undeclared."""

from __future__ import annotations

import os
from collections.abc import Set
from itertools import filterfalse
from pathlib import Path
from typing import Any

from snakemake.io import is_flagged

from noria.client.files.inputs.hidden import ZARR_METADATA
from noria.client.files.inputs.snapshot import steps_of
from noria.client.files.outside import TAKEN, TAKEN_IN_JAIL
from noria.workflows.files.inputs import is_hidden, names_in, normal_name, starts_of, strings_in
from noria.workflows.files.listing import folders_outside, is_inside
from noria.workflows.files.side_files import UNNAMED_RESULTS, WriteRight, is_data
from noria.workflows.files.sources import may_travel
from noria.workflows.files.undeclared import UndeclaredFiles, key_of


class WorkflowFiles:
    """The files of the jobs in a `dag`. Only the scheduler's thread changes that, and may `update`."""

    def __init__(self, dag: Any, undeclared: UndeclaredFiles) -> None:
        self._dag = dag
        self._undeclared = undeclared
        self._configured = names_in(strings_in(dag.workflow.config))
        self._version = -1, -1
        self._makers: dict[str, tuple[Any, bool]] = {}
        """The job that makes each file, and whether the file is temporary."""
        self._written_folders: set[str] = set()
        self._result_folders: set[str] = set()
        self._product_folders: set[str] = set()
        self._source_folders: set[str] = set()
        self._local_jobs: list[Any] = []
        self._of_miners: set[str] = set()
        self._of_local_rules: set[str] = set()
        self.update()

    def update(self) -> None:
        """Learn what the jobs read and write. Only a checkpoint changes that."""
        version = len(self._dag.jobs), len(self._dag.workflow.checkpoints.created_output)
        if version == self._version:
            return
        self._version = version
        for job in self._dag.jobs:
            products = {normal_name(file): file for file in job.products()}
            for name, file in products.items():
                self._makers[name] = job, is_flagged(file, "temp")
                parents = set(map(str, Path(name).parents))
                self._written_folders |= parents
                self._result_folders |= parents - {"."} if is_inside(name) else set()
            own = self._of_local_rules if job.is_local else self._of_miners
            own.update(products, map(normal_name, job.input))
        outside = folders_outside(self._makers)
        self._result_folders.update(map(key_of, outside))
        self._local_jobs = [job for job in self._dag.jobs if job.is_local and not job.is_norun]
        made = (key_of(name) for name, (job, _) in self._makers.items() if not job.is_local)
        self._product_folders = set(map(os.path.dirname, made)) & self._result_folders
        workflow = self._dag.workflow
        code = [*(one.get_path_or_uri(secret_free=True) for one in workflow.included), *workflow.configfiles]
        code += _environment_files(workflow)
        sources = [
            *map(normal_name, code),
            *filterfalse(self.is_made, self._of_miners | self._of_local_rules),
        ]
        self._source_folders = {step for name in sources for step in steps_of(key_of(name))}

    def is_made(self, name: str) -> bool:
        """Return whether a job makes a path, or a folder above it."""
        return any(str(path) in self._makers for path in (name, *Path(name).parents))

    def is_written(self, name: str) -> bool:
        """Return whether any rule can write a path, even if this run does not ask for it."""
        # A rule may spell an outside path in either way.
        names = {name} if is_inside(name) or not name else {name, os.path.relpath(name), key_of(name)}
        rules = self._dag.workflow.rules
        return any(one in self._makers or any(rule.is_producer(one) for rule in rules) for one in names)

    def is_made_folder(self, name: str) -> bool:
        """Return whether a path is a job's product and a folder."""
        return name in self._makers and os.path.isdir(name)  # noqa: PTH112 - it never raises

    def is_intermediate(self, name: str) -> bool:
        """Return whether a path is a writable file that a miner makes."""
        job, _ = self._makers.get(name, (None, False))
        if job is None or job.is_local or Path(name).is_symlink() or not Path(name).is_file():
            return False
        return bool(Path(name).stat().st_mode & 0o200)

    def is_steady(self, name: str) -> bool:
        """Return whether a path is up to date, and no job of this run will change or remove it."""
        if name in self._written_folders or self._undeclared.holds(name):
            return False
        if Path(name).is_dir() and self._undeclared.outdated({name}):
            return False
        for path in (name, *map(str, Path(name).parents)):
            job, is_temporary = self._makers.get(path, (None, False))
            if is_temporary or (job and self._dag.needrun(job) and not self._dag.finished(job)):
                return False
        return True

    def is_offered(self, name: str, words: Set[str], tracked: Set[str]) -> bool:
        """Return whether a job whose code has these `words` gets a file once it has missed that.

        That holds for what miners get or make anyway, for the `tracked` files, which Snakemake's other
        executors send to every job, and for files whose name or folder the code or the configuration has.
        """
        steps = steps_of(name)
        parts = name.split("/")
        ends = ("/".join(parts[index:]) for index in range(len(parts)))
        spellings = {start for end in ends for start in starts_of(end)}
        # A listing has a file under only one of the links that lead to it.
        real = Path(name).resolve()
        spellings.update(f"{real.parent}/{start}" for start in starts_of(real.name) if start)
        is_named = not (spellings.isdisjoint(words) and spellings.isdisjoint(self._configured))
        # A rule may be local because its files must stay here.
        is_named &= self._of_local_rules.isdisjoint(steps)
        is_known = self._undeclared.has_returned(name) or not self._of_miners.isdisjoint(steps)
        is_visible = not is_hidden(name) or parts[-1] in ZARR_METADATA
        is_offered = name in tracked or (is_visible and (is_known or is_named))
        is_taken = TAKEN.match(name) or TAKEN_IN_JAIL.match(name)
        return is_offered and not is_taken and self.is_steady(name) and may_travel(name)

    def right_to(self, name: str, words: Set[str], intermediate: Set[str]) -> WriteRight:
        """Return what a job with these `words` and `intermediate` inputs may do to an undeclared path."""
        relative = os.path.relpath(name)
        if name in intermediate or relative in intermediate:
            return WriteRight.REPLACE
        # A product may be a link that a miner has chosen.
        links = filter(os.path.islink, {*steps_of(name), *steps_of(relative)})
        if self.is_made(name) or self.is_made(relative) or any(map(self.is_written, links)):
            return WriteRight.NONE
        starts = starts_of(name) | starts_of(relative)
        places = self._result_folders, words, self._configured, UNNAMED_RESULTS
        if not is_data(relative) or all(map(starts.isdisjoint, places)):
            return WriteRight.NONE
        is_plain = not Path(name).is_file() or Path(name).stat().st_mode & 0o300 == 0o200
        is_result = name in UNNAMED_RESULTS - self._source_folders or self.is_result(name)
        return WriteRight.REPLACE if is_plain and is_result else WriteRight.ADD

    def is_result(self, name: str) -> bool:
        """Return whether a path lies in a folder that has miners' products, and no input or Snakefile."""
        for folder in reversed(steps_of(key_of(name))[:-1]):
            if folder in self._product_folders and folder not in self._source_folders:
                return True
            # A link among results may lead to any of the user's data.
            if os.path.islink(folder):  # noqa: PTH114 - it never raises
                break
        return False

    def has_local_work(self) -> bool:
        """Return whether a rule has yet to run on this machine."""
        return any(self._dag.needrun(job) and not self._dag.finished(job) for job in self._local_jobs)


def _environment_files(workflow: Any) -> list[str]:
    """Return the files that choose packages, which this machine may install too."""
    rules = (rule for rule in workflow.rules if isinstance(rule.conda_env, str | Path))
    files = [rule.basedir.join(str(rule.conda_env)).get_path_or_uri(secret_free=True) for rule in rules]
    return [name for name in (*files, workflow.executor_settings.conda) if name and Path(name).is_file()]
