"""Plans the call of one job: its order, its files and its limits."""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

from snakemake.io import is_flagged

from noria.client.files.inputs.snapshot import RESERVED, steps_of
from noria.native.calls import KEPT_PATHS_MAX
from noria.native.client.conda.option import CondaLocks
from noria.native.jail.folder import TOP
from noria.workflows.errors import RuleRefused
from noria.workflows.files.graph import WorkflowFiles
from noria.workflows.files.inputs import (
    NamedPaths,
    around_links,
    is_hidden,
    named_paths,
    normal_name,
    sendable,
)
from noria.workflows.files.listing import (
    ENTRIES_MAX,
    STATE,
    ProjectListing,
    folders_outside,
    is_inside,
    list_project,
)
from noria.workflows.files.misses import MissedPaths
from noria.workflows.files.sources import ProjectSources
from noria.workflows.files.undeclared import UndeclaredFiles
from noria.workflows.jail.orders import JobOrder, Listed, Missed
from noria.workflows.limits import layers_of
from noria.workflows.software.activated import JobEnvironment
from noria.workflows.software.carried import CarriedPackages, LocalPackage, files_below, pack
from noria.workflows.software.created import own_environment
from noria.workflows.software.reruns import environment_hash
from noria.workflows.software.session import UserSession
from noria.workflows.steps import output_name, plan_step

WHOLE: Final = "whole://"


@dataclass(frozen=True, slots=True)
class JobCall:
    """The `options` of a job's view, and the arguments of `noria.workflows.jail.guest.run_job`.

    `guessed` has the undeclared paths that it gets because its code names them, and `sent` all that it gets.
    `words` may be the names of other files. `turn` is that of `UndeclaredFiles` when the call was planned.
    Miners have made its `intermediate` inputs, so it may also change or remove them.
    The `carried` packages are among its files. `listed` has the rows of its listing that no miner has chosen.
    """

    options: dict[str, Any]
    order: JobOrder
    moved: list[tuple[str, Path]]
    guessed: set[str]
    sent: set[str]
    words: set[str]
    turn: int
    intermediate: set[str]
    carried: list[CarriedPackages]
    listed: list[Listed]


def members_of(job: Any) -> list[Any]:
    """Return the jobs of a group in the order of their steps, or a single job alone."""
    return [one for layer in layers_of(job) for one in layer]


class CallPlanner:
    """Plans the calls of one run, whose jobs get the `declared` variables and the `shared` paths.

    The user lets jobs run `without` some paths. `sources` go to every job.
    """

    def __init__(
        self,
        dag: Any,
        declared: Collection[str],
        shared: Collection[str],
        without: Collection[str],
        undeclared: UndeclaredFiles,
    ) -> None:
        self._is_local = dag.workflow.executor_settings.local
        subdir = CondaLocks(is_local=self._is_local).subdir
        self._packed = cache(partial(pack, subdir=subdir, is_user_base=False))
        self._without = {normal_name(Path(name).expanduser()) for name in without}
        self._session = UserSession(dag.workflow, declared, self._without)
        self._shared = {normal_name(name.removeprefix(WHOLE)) for name in shared}
        self._undeclared = undeclared
        self._missed = MissedPaths()
        self.files = WorkflowFiles(dag, undeclared)
        started = dag.workflow.start_time.timestamp()
        self.sources = ProjectSources(self._is_written, started, self._without)

    def plan(
        self,
        job: Any,
        limits: dict[str, Any],
        common: JobEnvironment | None,
        packages: tuple[LocalPackage, ...],
    ) -> JobCall:
        """Return a job's call, in the `common` environment unless it has its own. Raise `RuleRefused`.

        The `packages` lie beside Snakemake, and no index has them.
        """
        members = members_of(job)
        planned = {one: plan_step(one) for one in members}
        environments = {own_environment(one, has_gpus=bool(limits["gpus"])) for one in members}
        if len(environments) > 1:
            raise RuleRefused("the rules of its group or pipe have different conda environments: use one")
        stated = environments.pop()
        environment = stated or common
        base = environment.carried(is_local=self._is_local) if environment else None
        own = self._packed(packages) if _needs_own_packages(members, stated, common) else None
        carried = [one for one in (base, own) if one]
        for one in members:
            # The record of the outputs must not show an edit that is made while the job runs.
            environment_hash(one)
        products = {name for each in planned.values() for name in each.step["products"]}
        cached = {name for each in planned.values() for name in each.cached}
        inputs = {normal_name(file) for one in members for file in one.input} - products - cached
        outputs = [file for one in members for file in one.output if not is_flagged(file, "pipe")]
        inputs |= {
            normal_name(file) for file in outputs if is_flagged(file, "update") and Path(file).exists()
        }
        texts = [word for each in planned.values() for word in each.words]
        sources = [name for each in planned.values() for name in each.sources]
        named = named_paths(texts, sources, inputs, self.files.is_written)
        given = {name for each in planned.values() for name in each.step["env"]}
        session = self._session.of_job(
            [each.code for each in planned.values()], [*map(Path, named.code)], given
        )
        # As in Snakemake, a rule's own environment hides PYTHONPATH.
        modules = set() if stated else session.modules
        named.files |= set(filter(os.path.isfile, modules))
        named.folders |= set(filter(os.path.isdir, modules))
        turn = self._undeclared.turn
        missed = self._missed.of(job)
        named.listed |= set(filter(os.path.isdir, missed))
        is_steady = self.files.is_steady
        sent = inputs | sendable(named, lambda name: name not in products and is_steady(name))
        sent |= set(filter(is_steady, filter(os.path.isfile, missed - products)))
        # A miner may miss any listed folder, but that must not lift the ban on secrets.
        far = (missed & named.outside) - products
        sent |= {name for name in far if self.files.is_offered(name, far, set())}
        editable = _editable_names(carried, is_steady)
        sent |= editable
        # Python lists the folders from which it imports, and each such listing would cost a repeat.
        scripts = (name for name in named.code if name.endswith(".py"))
        named.listed |= folders_outside([*editable, *modules, *scripts])
        listing = self._listing(named, sent, products)
        declared = self._behind_links(listing, inputs)
        if edited := self._undeclared.outdated(inputs | declared | self._shared):
            raise RuleRefused(
                f"an earlier job has changed its input {edited[0]!r} without declaring that, so this machine "
                "has the old version: let that rule write a copy, or `touch` the file to accept it as it is"
            )
        guessed = set(filter(is_steady, self._behind_links(listing, sent - inputs))) - declared
        sent = declared | guessed
        # What lies beside an outside file has a stand-in, and is sent if the job then misses it.
        expected = named.outside - cached - {name for name, _, _, _ in listing.rows}
        listed = list(listing.rows)
        # This comes last, because a path that a miner has reported must not choose a file to send.
        growing = self._undeclared.amend(listing, products)
        sent |= self._sources_beside(sent)
        side_folder = f"{STATE}/side-{secrets.token_hex(8)}"
        order = JobOrder(
            layers=[[planned[one].step for one in layer] for layer in layers_of(job)],
            listing=listing.rows,
            links=listing.links,
            detours=listing.detours,
            growing=growing,
            mount=TOP,
            side_folder=side_folder,
            settings=session.settings,
            variables=session.variables,
            python_path=[] if stated else list(map(str, self._session.python_path)),
            umask=self._session.umask,
            expected=sorted(expected),
            collation=self._session.collation,
            has_conda=environment is not None,
            has_snakemake=bool(environment and environment.has_snakemake),
            user_base=str(base.folder) if base else "",
            own_packages=str(own.folder) if own else "",
        )
        moved = {name for name in sent if name.partition("/")[0] in RESERVED}
        logs = [normal_name(file) for one in members for file in one.log]
        hidden = {*(str(one.folder) for one in carried), *filter(is_hidden, editable | self._shared)}
        options = limits | {
            "conda": environment and environment.file,
            "files": [
                WHOLE + name if name in hidden else self._entry(name)
                for name in sorted((sent - moved) | hidden)
            ],
            "outputs": [*map(output_name, outputs), *logs, f"{side_folder}/"],
            "keep_on_failure": logs[:KEPT_PATHS_MAX],
        }
        # An index, or another file of the same name, usually lies beside a declared one.
        stems = {os.path.splitext(name)[0] for name in inputs | products}  # noqa: PTH122 - it never raises
        words = named.words | stems
        arrivals = [(name, Path(name)) for name in sorted(moved)]
        intermediate = set(filter(self.files.is_intermediate, declared))
        return JobCall(
            options,
            order,
            arrivals,
            guessed - editable,
            sent | inputs | self._shared,
            words,
            turn,
            intermediate,
            carried,
            listed,
        )

    def learn(self, job: Any, call: JobCall, missed: Missed) -> bool:
        """Return whether a failed job should run again, because its next call gets what it has `missed`."""
        words = call.words | set(call.order["expected"])
        is_offered = partial(self.files.is_offered, words=words, tracked=self.sources.tracked or set())
        return self._missed.learn(job, missed, call.order | {"listing": call.listed}, is_offered)

    def _is_written(self, name: str) -> bool:
        return (
            self.files.is_written(name) or self.files.is_result(name) or self._undeclared.has_returned(name)
        )

    def _sources_beside(self, sent: set[str]) -> set[str]:
        """Return the project's sources that a job does not get anyway."""
        whole = sent | self._shared
        names = (name for name in self.sources.unchanged() if whole.isdisjoint(steps_of(name)))
        return set(filter(self.files.is_steady, names))

    def _listing(self, named: NamedPaths, sent: set[str], products: set[str]) -> ProjectListing:
        """Return what a job sees of the project, or raise `RuleRefused` if that is too much."""
        whole = _with_real_names(sent | self._shared | named.listed)
        own = _with_real_names(products)
        ways = {step for name in sent | products for step in steps_of(name)}
        outside = folders_outside([*sent, *products, *(f"{name}/entry" for name in named.outside & ways)])
        listing = list_project(whole | own | named.files, own, whole, self._without, outside)
        if listing.overflows:
            raise RuleRefused(
                f"the project has over {ENTRIES_MAX:,} files, such as those in {listing.overflows!r}: "
                "name large folders in --noria-without, if rules declare all they need of them"
            )
        return listing

    def _behind_links(self, listing: ProjectListing, names: set[str]) -> set[str]:
        """Return the paths to send for some names, so that the project's links lead to them."""
        found = set()
        for name in (part for one in names for part in around_links(one, self.files.is_made)):
            target = listing.resolved(name)
            # A link must not lift the ban on hidden files.
            found.add(target if is_inside(target) and not is_hidden(target) else name)
        return found

    def _entry(self, name: str) -> str:
        """Return a path's entry in ``files=``. Only what a rule makes or names takes hidden files."""
        is_whole = (is_inside(name) and is_hidden(name)) or self.files.is_made_folder(name)
        # A miner may have made a link, and must not gain its target's hidden files by that.
        is_whole &= not (self.files.is_made(name) and Path(name).is_symlink())
        # The dot keeps a name such as ``~a`` or ``hf://a`` literal.
        return WHOLE + name if is_whole else os.path.join(".", name)  # noqa: PTH118


def _needs_own_packages(
    members: list[Any], stated: JobEnvironment | None, common: JobEnvironment | None
) -> bool:
    """Return whether a job may use the jail's Python, and so the packages beside Snakemake."""
    if stated:
        return any(one.is_run for one in members)
    return not common or not (common.has_snakemake or all(one.is_shell for one in members))


def _editable_names(carried: list[CarriedPackages], is_steady: Callable[[str], bool]) -> set[str]:
    """Return the paths to send for the sources of editable packages."""
    names = set()
    for path in (path for one in carried for path in one.sources):
        name = normal_name(path)
        # A hidden folder, such as pip's clone in an environment, could only go with its hidden files.
        is_sendable = is_steady(name) and not is_hidden(name)
        names |= {name} if is_sendable else set(filter(is_steady, map(normal_name, files_below([path]))))
    return names


def _with_real_names(names: set[str]) -> set[str]:
    return names | {normal_name(os.path.realpath(name)) for name in names}
