"""The software of a workflow's jobs: their conda environments, Python packages and locale."""

from __future__ import annotations

import csv
import locale
import os
import re
import shutil
import sysconfig
from collections.abc import Collection
from importlib.metadata import distributions
from pathlib import Path
from typing import Any, Final

from snakemake.deployment.conda import CondaEnvFileSpec
from snakemake.sourcecache import LocalSourceFile
from snakemake_interface_executor_plugins.settings import DeploymentMethod

from noria.native.client.conda.option import CondaLocks, lock_path
from noria.native.client.conda.recipes import EXPLICIT
from noria.native.client.conda.solving import SolveTarget
from noria.native.client.dependencies.installed import providers
from noria.workflows.activated import lasting_copy, pin_file_of
from noria.workflows.errors import RuleRefused
from noria.workflows.imports import imported_names
from noria.workflows.inputs import DOCUMENT_SUFFIXES, normal_name, read_code, strings_in, words_of

MAIN_MODULE: Final = re.compile(r"\bpython[\d.]*\s+-m\s+(\w+)")
JUPYTER: Final = ("ipykernel", "nbconvert", "papermill")
"""Those of these that are installed run a notebook."""
YAML_SUFFIXES: Final = [".yaml", ".yml"]
PIN_SUFFIX: Final = ".linux-64.pin.txt"
SETTINGS: Final = (
    ".Rprofile",
    ".Renviron",
    ".config/matplotlib/matplotlibrc",
    ".matplotlib/matplotlibrc",
    ".julia/config/startup.jl",
    ".octaverc",
    ".gnuplot",
    ".sqliterc",
    ".duckdbrc",
    ".jq",
)
"""The files in the home folder that common programs read unasked, and that can change their results."""


def home_settings(without: Collection[str]) -> dict[str, int]:
    """Return the sizes of the user's files of settings, except for those that jobs may run `without`."""
    paths = {f"~/{name}": Path.home() / name for name in SETTINGS}
    kept = {name: path for name, path in paths.items() if normal_name(path) not in without}
    return {name: path.stat().st_size for name, path in kept.items() if os.path.isfile(path)}  # noqa: PTH113


def uses_conda(workflow: Any) -> bool:
    """Return whether the rules' ``conda:`` files apply."""
    return DeploymentMethod.CONDA in workflow.deployment_settings.deployment_method


def environment_file(job: Any) -> Path | None:
    """Return the file of a job's conda environment, or its pin file. Raise `RuleRefused` if it has none."""
    workflow = job.dag.workflow
    if not uses_conda(workflow) or not (spec := job.conda_env_spec):
        return None
    if not isinstance(spec, CondaEnvFileSpec):
        raise RuleRefused("its conda: names an environment of this machine: name a .yaml file in its place")
    cache = workflow.sourcecache
    if cache.exists(spec.file.replace_suffix(YAML_SUFFIXES, ".post-deploy.sh")):
        raise RuleRefused("its environment has a post-deploy script, which miners do not run: use packages")
    pins = spec.file.replace_suffix(YAML_SUFFIXES, PIN_SUFFIX)
    file = pins if cache.exists(pins) else spec.file
    if isinstance(file, LocalSourceFile):
        return Path(file.get_path_or_uri(secret_free=True))
    # A lock lies beside its file, so that of a wrapper or a module from a server needs a lasting copy.
    return lasting_copy(file.get_filename(), Path(cache.get_path(file)).read_bytes())


def common_environment(setting: str | None) -> Path | None:
    """Return the file for rules without an environment. The setting is a file, or an environment's folder."""
    if not setting:
        return None
    path = Path(setting).expanduser()
    if not path.exists():
        raise RuleRefused(f"--noria-conda names {setting!r}, which does not exist: name an environment.yml")
    if path.is_dir():
        return pin_file_of(path)
    pins = path.with_suffix(PIN_SUFFIX)
    return pins if pins.exists() else path


def lock_note(file: Path, *, has_gpus: bool, is_local: bool) -> str:
    """Say which lock decides the versions of a file that leaves them open; otherwise nothing."""
    lock = lock_path(file, SolveTarget(CondaLocks(is_local=is_local).subdir, has_gpus))
    if not lock.exists() or EXPLICIT in read_code(file):
        return ""
    return (
        f"jobs get the versions in {normal_name(lock)}, and conda may choose others. To use exactly those of "
        "an existing environment, run `conda list --explicit --sha256 -p FOLDER > "
        f"{normal_name(file.with_suffix(PIN_SUFFIX))}`"
    )


def imported_packages(workflow: Any) -> list[str]:
    """Return the installed modules that the workflow's rules may import, or whose programs they may start."""
    names: set[str] = set()
    sources: list[Path] = []
    texts: list[str] = []
    for rule in workflow.rules:
        if workflow.is_local(rule):
            continue
        has_conda = uses_conda(workflow) and rule.conda_env
        if rule.shellcmd:
            if not workflow.executor_settings.conda and not has_conda:
                names.update(MAIN_MODULE.findall(rule.shellcmd))
                sources += _started_scripts(rule, workflow.dag)
                texts += [rule.shellcmd, *strings_in(list(rule.params))]
        elif rule.wrapper or rule.notebook or str(rule.script).endswith(".py"):
            names.add("snakemake")
            if (file := rule.script or rule.notebook) and not has_conda:
                sources.append(Path(rule.basedir.join(str(file)).get_path_or_uri(secret_free=True)))
        elif not rule.script:
            names.update(("snakemake", "cloudpickle"))
            sources += [Path(one.get_path_or_uri(secret_free=True)) for one in workflow.included]
    if any(source.suffix in DOCUMENT_SUFFIXES for source in sources):
        names.update(JUPYTER)
    names |= imported_names(sources)
    modules = {name for name in names if providers(name)}
    return sorted((modules | _packages_with_programs(texts)) - {"noria"})


def _packages_with_programs(texts: list[str]) -> set[str]:
    """Return the packages that pip has installed beside this Python, and whose programs some texts name."""
    folder = Path(sysconfig.get_path("scripts"))
    words = {word for text in texts for word in words_of(text) if "/" not in word and len(word) < 256}
    programs = {folder / word for word in words if shutil.which(word) == str(folder / word)}
    packages = set()
    for package in distributions() if programs else ():
        rows = csv.reader((package.read_text("RECORD") or "").splitlines())
        paths = (str(package.locate_file(row[0])) for row in rows if row and row[0].startswith(".."))
        if programs.intersection(Path(os.path.normpath(path)) for path in paths):
            packages.add(package.name)
    return packages


def _started_scripts(rule: Any, dag: Any) -> list[Path]:
    """Return the Python files that a shell rule may start. None is a rule's product, which a miner writes."""
    values = [*words_of(rule.shellcmd), *rule.input, *rule.params]
    values += [file for job in dag.jobs if job.rule is rule for file in job.input]
    words = {
        word
        for value in values
        if isinstance(value, str | Path)
        for word in (str(value), *str(value).split())
    }
    names = {normal_name(word) for word in words if word.endswith((".py", *DOCUMENT_SUFFIXES))}
    if "python" not in rule.shellcmd:
        names = {name for name in names if not name.endswith(".py") or os.access(name, os.X_OK)}
    if names:
        products = {normal_name(file) for job in dag.jobs for file in job.products()}
        names = {name for name in names if products.isdisjoint(map(str, (name, *Path(name).parents)))}
    return list(map(Path, filter(os.path.isfile, names)))


def locale_variables() -> dict[str, str]:
    """Return the variables by which the user's programs sort and format."""
    return {name: value for name, value in os.environ.items() if name == "LANG" or name.startswith("LC_")}


def collation() -> str:
    """Return the locale by which the user's programs sort; nothing if they sort by code points."""
    before = locale.setlocale(locale.LC_COLLATE)
    try:
        name = locale.setlocale(locale.LC_COLLATE, "")
    except locale.Error:
        return ""
    locale.setlocale(locale.LC_COLLATE, before)
    return "" if name.partition(".")[0] in ("C", "POSIX") else name
