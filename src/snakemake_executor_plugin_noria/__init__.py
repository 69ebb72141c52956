"""`snakemake --executor noria`.

Every wheel has this package, and any Snakemake 8 or later imports it at every start. So the import must never
fail, and leaves Noria alone.
"""

# Snakemake reads the fields' types, which therefore must not be postponed.
import re
from dataclasses import dataclass, field, fields
from typing import Any, Final

from snakemake_interface_common.exceptions import ApiError
from snakemake_interface_executor_plugins.executors.base import AbstractExecutor
from snakemake_interface_executor_plugins.settings import CommonSettings, ExecutorSettingsBase

OLDEST: Final = (9, 27)
TOO_NEW: Final = (10, 0)
"""The bounds of the extra ``snakemake``. Noria reads Snakemake's jobs, whose classes change."""


def _text(help_text: str, metavar: str) -> Any:
    return field(default=None, metadata={"help": help_text, "metavar": metavar, "type": str})


@dataclass
class ExecutorSettings(ExecutorSettingsBase):  # type: ignore[misc]
    """The options that begin with ``--noria-``. Commas separate the entries of a list."""

    local: bool = field(default=False, metadata={"help": "Use this machine's jail, free of charge."})
    budget: str | None = _text("The most that the run may cost, such as '500 NOR'.", "AMOUNT")
    miners: str | None = _text("Use only these machines.", "NAME,...")
    labels: str | None = _text("Use only machines with all these labels.", "LABEL,...")
    connect: str | None = _text("The servers that rules may reach.", "HOST[:PORT],...")
    files: str | None = _text("Paths that every job gets beside the project and its input.", "PATH,...")
    without: str | None = _text("Your programs, or their folders, that a miner's may replace.", "PATH,...")
    any_cores: bool = field(
        default=False, metadata={"help": "Accept code that asks for the machine's number of cores."}
    )
    conda: str | None = _text(
        "A file or folder for rules without conda:, or none for no environment.", "PATH"
    )
    packages: str | None = _text("Further installed Python packages that jobs get.", "NAME,...")
    allow: str | None = _text("Accept the differences that errors name.", "NAME,...")

    def __post_init__(self) -> None:
        """Prepare Snakemake, which makes these settings only if the user has chosen this executor."""
        _check_version()
        from noria.workflows.groups import ignore_groups
        from noria.workflows.limits import accept_cores_or_jobs
        from noria.workflows.software.reruns import choose_common, count_environments

        choose_common(self.conda)
        count_environments()
        accept_cores_or_jobs()
        ignore_groups()


def _check_version() -> None:
    import snakemake

    version = getattr(snakemake, "__version__", "8 or unknown")
    if not OLDEST <= tuple(map(int, re.findall(r"\d+", version)[:2])) < TOO_NEW:
        raise ApiError(f'Noria cannot use Snakemake {version}: run `pip install "noria[snakemake]"`')


_WANTED: Final = {
    "non_local_exec": True,
    # Otherwise Snakemake would create each conda environment on this machine.
    "implies_no_shared_fs": True,
    "job_deploy_sources": False,
    "can_transfer_local_files": True,
    "auto_deploy_default_storage_provider": False,
}
common_settings = CommonSettings(
    **{one.name: _WANTED[one.name] for one in fields(CommonSettings) if one.name in _WANTED}
)


class Executor(AbstractExecutor):  # type: ignore[misc]
    """Stands for `noria.workflows.executor.RuleExecutor`, which calling this class returns."""

    def __new__(cls, workflow: Any, logger: Any) -> Any:
        """Return the real executor."""
        from noria.workflows.executor import RuleExecutor

        return RuleExecutor(workflow, logger)
