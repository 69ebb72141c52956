"""Opens a run's `NativeExecutor`, with the software for the rules that name no environment."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from noria.client.files.inputs.trees import is_hidden
from noria.client.files.inputs.withheld import find_root
from noria.native.executor import NativeExecutor
from noria.native.project.source import ProjectSource
from noria.primitives.errors import InvalidOption
from noria.workflows.errors import RuleRefused
from noria.workflows.paths import JobPaths, normal_name
from noria.workflows.software.activated import JobEnvironment, launching_prefix, pin_file_of
from noria.workflows.software.carried import LocalPackage
from noria.workflows.software.environments import common_environment, uses_conda
from noria.workflows.software.packages import imported_packages
from noria.workflows.software.session import locale_variables

LAUNCHING: Final = (
    "rules without conda: get exactly the packages of {prefix}, unless you pass --noria-conda none"
)
NOT_LAUNCHING: Final = (
    "rules without conda: get the miners' programs and PyPI's builds of your packages, whose results can "
    "differ from those in {prefix}, because {reason}"
)
REFUSED: Final = "no miner that answers allows all its channels (their owners can add them to --native-conda)"


@dataclass(frozen=True, slots=True)
class OpenRun:
    """An `executor` with the `roots` that it serves and the `paths` beside these, and what its jobs get.

    These are the `shared` paths of ``--noria-files`` that the view does not serve, the `common` environment,
    and the `carried` packages beside Snakemake.
    """

    executor: NativeExecutor
    roots: tuple[str, ...]
    paths: JobPaths
    shared: list[str]
    common: JobEnvironment | None
    carried: tuple[LocalPackage, ...]


def open_run(workflow: Any, secrets: dict[str, str], warn: Callable[[str], None]) -> OpenRun:
    """Open an executor. Its job on the network opens only with the first call."""
    settings = workflow.executor_settings
    rules = (rule for rule in workflow.rules if not workflow.is_local(rule))
    is_needed = not settings.conda and not all(uses_conda(workflow) and rule.conda_env for rule in rules)
    if is_needed and (prefix := launching_prefix()):
        try:
            run = _open_in(workflow, secrets, JobEnvironment(pin_file_of(prefix), prefix, has_snakemake=True))
        except (RuleRefused, InvalidOption) as error:
            warn(NOT_LAUNCHING.format(prefix=prefix, reason=error))
        else:
            warn(LAUNCHING.format(prefix=prefix))
            return run
    return _open(workflow, secrets, common_environment(settings.conda))


def listed(text: str | None) -> list[str]:
    """Return the entries of a setting."""
    return [entry.strip() for entry in (text or "").split(",") if entry.strip()]


def _open_in(workflow: Any, secrets: dict[str, str], environment: JobEnvironment) -> OpenRun:
    """Act like `_open`, but raise at once if miners cannot have the environment."""
    environment.carried(is_local=workflow.executor_settings.local)
    run = _open(workflow, secrets, environment)
    try:
        if run.executor.options(conda=environment.file)._is_refused():
            raise RuleRefused(REFUSED)
    except BaseException:
        run.executor.shutdown()
        raise
    return run


def _open(workflow: Any, secrets: dict[str, str], common: JobEnvironment | None) -> OpenRun:
    settings = workflow.executor_settings
    packages = imported_packages(workflow, listed(settings.packages), common)
    variables = {name: value for name, value in locale_variables().items() if name not in secrets}
    options: dict[str, Any] = {
        # Only a view takes hidden paths, and a folder's files need not travel before a job reads them.
        "files": [name for name in listed(settings.files) if not Path(name).expanduser().exists()],
        "packages": packages.installed,
        "connect": listed(settings.connect) or None,
        "env": variables,
        "secrets": secrets,
        # A job's own code restores its variables and modules, and knows more exactly which it needs.
        "allow": ["SandboxWarning", *listed(settings.allow)],
        "mirror": True,
        "logs": False,
        "progress": False,
    }
    if not settings.local:
        # The executor refuses an empty list, as from an unset shell variable.
        miners = None if settings.miners is None else listed(settings.miners)
        choice = {"miners": miners, "labels": listed(settings.labels) or None}
        executor = NativeExecutor(settings.budget, title="snakemake", **options | choice)
    elif settings.budget or settings.miners or settings.labels:
        raise ValueError("--noria-local takes no budget, miners or labels: remove one of them")
    else:
        executor = NativeExecutor.local(**options)
    if (source := executor._backend.native.project.source) is None:
        executor.shutdown()
        raise RuleRefused(f"rules need the project view: {executor._project_problem}")
    assert executor._backend.project_return is not None
    executor._backend.project_return.is_workflow = True
    shared = _add_roots(workflow, source)
    return OpenRun(
        executor, source.roots, JobPaths(workflow, source), shared, common, tuple(packages.carried)
    )


def _add_roots(workflow: Any, source: ProjectSource) -> list[str]:
    """Serve the Snakefiles' projects and the folders of ``--noria-files``. Return its other paths."""
    snakefiles = (Path(one.get_path_or_uri(secret_free=True)) for one in workflow.included)
    for root in filter(None, (find_root(one.parent.resolve()) for one in snakefiles if one.is_file())):
        # One in an environment or in the home folder gives its rules only the modules that they import.
        with suppress(ValueError):
            source.add_root(root)
    shared = []
    for path in (Path(name).expanduser().absolute() for name in listed(workflow.executor_settings.files)):
        if path.is_dir() and not is_hidden(path.resolve(), Path.cwd()):
            source.add_root(path)
        elif path.exists():
            shared.append(normal_name(path))
    return shared
