"""Plans the call of one job: its order, its files and its limits."""

from __future__ import annotations

import secrets
from collections.abc import Collection
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

from snakemake.io import is_flagged

from noria.jail.folder import DETOUR, TOP
from noria.jail.protocol.calls import KEPT_PATHS_MAX
from noria.jail.tracer import ADDRESS
from noria.native.conda.option import CondaLocks
from noria.workflows.errors import RuleRefused
from noria.workflows.files.choice import ChosenFiles, FileChooser
from noria.workflows.files.inputs import named_paths, normal_name
from noria.workflows.files.listing import STATE
from noria.workflows.files.undeclared import UndeclaredFiles
from noria.workflows.jail.orders import JobOrder
from noria.workflows.limits import layers_of, members_of
from noria.workflows.software.activated import JobEnvironment
from noria.workflows.software.carried import CarriedPackages, LocalPackage, pack
from noria.workflows.software.created import own_environment
from noria.workflows.software.programs import UserPrograms
from noria.workflows.software.reruns import environment_hash
from noria.workflows.software.search_path import add_outside_modules, modules_in
from noria.workflows.software.session import UserSession
from noria.workflows.software.variables import refuse_tokens
from noria.workflows.steps import COUNT_VARIABLES, THREAD_VARIABLES, output_name, plan_step

OTHER_CORES: Final = (
    "its code asks for the number of cores with {names}, which gives another number on a miner: use the "
    "rule's threads instead. Parallel random numbers depend on it; if no result does, pass --noria-any-cores"
)


@dataclass(frozen=True, slots=True)
class JobCall:
    """The `options` of a job's view, its `order`, its `files`, and the `carried` packages among these.

    `prefix` is the folder in which this machine has its conda environment, if any.
    """

    options: dict[str, Any]
    order: JobOrder
    files: ChosenFiles
    carried: list[CarriedPackages]
    prefix: Path | None

    @property
    def first_product(self) -> str:
        """The path by which later runs know this job."""
        products = (name for layer in self.order["layers"] for step in layer for name in step["products"])
        return next(products, self.order["side_folder"])


class CallPlanner:
    """Plans the calls of one run, whose jobs get the `declared` variables and the `shared` paths.

    The user lets jobs run `without` some paths.

    Attributes
    ----------
    untraced
        The ids of the jobs that run again without a tracer.
    """

    def __init__(
        self,
        dag: Any,
        declared: Collection[str],
        shared: Collection[str],
        without: Collection[str],
        undeclared: UndeclaredFiles,
    ) -> None:
        self._declared = declared
        self._settings = dag.workflow.executor_settings
        self._is_local = self._settings.local
        self._programs = UserPrograms(without, has_chosen=bool(self._settings.conda))
        self._subdir = CondaLocks(is_local=self._is_local).subdir
        self._packed = cache(partial(pack, subdir=self._subdir, is_user_base=False))
        self.untraced: set[Any] = set()
        self.chooser = FileChooser(dag, shared, without, undeclared)
        self._session = UserSession(dag.workflow, declared, self.chooser.files.is_written)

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
        for each in planned.values():
            contents = [each.code.encode(errors="replace"), *each.step["scripts"].values()]
            refuse_tokens(contents, self._declared)
        has_gpus = bool(limits["gpus"])
        environments = {own_environment(one, self._declared, has_gpus=has_gpus) for one in members}
        if len(environments) > 1:
            raise RuleRefused("the rules of its group or pipe have different conda environments: use one")
        stated = environments.pop()
        environment = stated or common
        base = environment.carried(is_local=self._is_local) if environment else None
        variables = environment.variables(self._subdir) if environment else {}
        # Snakemake sets its numbers of threads within the user's environment, and then activates a rule's.
        counts = COUNT_VARIABLES if stated else COUNT_VARIABLES.difference(THREAD_VARIABLES)
        for each in planned.values():
            each.step["env"] |= {name: variables[name] for name in counts.intersection(variables)}
        is_chosen = bool(stated or self._settings.conda)
        needs_own = _needs_own_packages(members, environment, is_stated=bool(stated), is_chosen=is_chosen)
        own = self._packed(packages) if needs_own else None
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
        # Code often only mentions such a path, so one that cannot travel must not fail its job.
        configured = (path for each in planned.values() for path in each.configured)
        texts += filter(self.chooser.may_send, configured)
        sources = [name for each in planned.values() for name in each.sources]
        named = named_paths(texts, sources, inputs, self.chooser.files.is_written)
        named.outside -= cached
        given = {name for each in planned.values() for name in each.step["env"]}
        session = self._session.of_job(
            [each.code for each in planned.values()], [*map(Path, named.code)], given
        )
        if session.core_queries and not self._settings.any_cores:
            raise RuleRefused(OTHER_CORES.format(names=", ".join(session.core_queries)))
        is_python = any(each.is_python for each in planned.values())
        # As in Snakemake, a rule's own environment hides PYTHONPATH from commands.
        if is_python or not stated:
            named.add_modules(modules_in(self._session.python_path, session.imports))
        if is_python:
            add_outside_modules(named, session.code, session.imports)
        files = self.chooser.choose(job, named, inputs, products, carried)
        side_folder = f"{STATE}/side-{secrets.token_hex(8)}"
        order = JobOrder(
            layers=[[planned[one].step for one in layer] for layer in layers_of(job)],
            listing=files.listing.rows,
            fence=files.fence.rows,
            ways=files.ways,
            links=files.listing.links,
            outside_links=files.listing.outside_links,
            growing=files.growing,
            mount=TOP,
            detour=DETOUR,
            side_folder=side_folder,
            home=str(Path.home()),
            real_home=str(Path.home().resolve()),
            tracer="" if self._settings.untraced or job.jobid in self.untraced else ADDRESS,
            variables=session.variables,
            python_path=[] if stated else list(map(str, self._session.python_path)),
            programs=self._programs.of_job(environment and environment.prefix, is_stated=bool(stated)),
            lacks_user_site=self._programs.lacks_user_site,
            checks_paths=not self._settings.any_paths,
            umask=self._session.umask,
            expected=files.expected,
            collation=self._session.collation,
            has_conda=environment is not None,
            is_conda_chosen=is_chosen,
            has_snakemake=bool(environment and environment.has_snakemake),
            user_base=str(base.folder) if base else "",
            own_packages=str(own.folder) if own else "",
        )
        logs = [normal_name(file) for one in members for file in one.log]
        options = limits | {
            "conda": environment and environment.file,
            "files": files.entries,
            "outputs": [*map(output_name, outputs), *logs, f"{side_folder}/"],
            "keep_on_failure": logs[:KEPT_PATHS_MAX],
        }
        return JobCall(options, order, files, carried, environment.prefix if environment else None)


def _needs_own_packages(
    members: list[Any], environment: JobEnvironment | None, *, is_stated: bool, is_chosen: bool
) -> bool:
    """Return whether a job may use the jail's Python, and so the packages beside Snakemake."""
    if environment is None:
        return True
    if is_stated:
        return any(one.is_run for one in members)
    return not environment.has_snakemake and not (is_chosen and all(one.is_shell for one in members))
