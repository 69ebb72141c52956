"""The options with which a machine's owner keeps memory and time for other uses."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any, Final

import typer

from noria.cli.shared.node_access import address_option, comma_separated
from noria.cli.shared.output import warn
from noria.cli.shared.quantities import Size, parse_memory
from noria.node.config import READ_MB_PER_SECOND_MAX, WORKERS_MAX, check_naming
from noria.node.errors import InvalidSetting
from noria.operate.miner.options import CORES_MAX
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument
from noria.primitives.machine.availability import is_idle
from noria.primitives.machine.keep_awake import inhibitor_problem
from noria.primitives.machine.share import check_share
from noria.primitives.system import require_linux

_option: Final = partial(typer.Option, rich_help_panel="Sharing the machine")
CoresOption = Annotated[
    int | None,
    _option(min=0, max=CORES_MAX, help="Cores for jobs.", show_default="all but one; 1 in a local network"),
]
HoursOption = Annotated[
    str | None,
    _option(
        metavar="PERIODS",
        help="Work only at these local times, such as '18:00-08:00, Sat-Sun 0-24'.",
        show_default="always",
    ),
]
WhenIdleOption = Annotated[
    bool | None,
    _option(
        "--when-idle/--no-when-idle", help="Work only while nobody uses this machine.", show_default="no"
    ),
]
KeepAwakeOption = Annotated[
    bool | None,
    _option("--keep-awake/--no-keep-awake", help="Prevent suspension while calls run.", show_default="no"),
]


@dataclass(frozen=True, slots=True)
class SharingOptions:
    """The options that give a node's ``job_memory_mb``, ``hours``, ``when_idle`` and limits."""

    memory: Annotated[
        str | None, _option(metavar="SIZE", help="Memory for jobs, such as 16GiB.", show_default="auto")
    ] = None
    hours: HoursOption = None
    when_idle: WhenIdleOption = None
    keep_awake: KeepAwakeOption = None
    cores_per_member: Annotated[
        int | None, _option(min=0, max=WORKERS_MAX, help="Most cores for one account's jobs; 0 for no limit.")
    ] = None
    owners: Annotated[
        list[str] | None,
        _option(
            "--owner",
            metavar="ADDRESS",
            help="Another wallet of yours, such as your laptop's, whose jobs come first here. Repeatable.",
        ),
    ] = None
    read_mb_per_second: Annotated[
        int | None,
        _option(
            "--read-rate",
            "--read-mb-per-second",
            parser=Size(bare="MiB", unit="MiB", most=READ_MB_PER_SECOND_MAX),
            help="Most to read from one connection in a second; 0 for no limit.",
            show_default="16MiB on a public network",
        ),
    ] = None
    install_runtimes: Annotated[
        bool | None,
        _option(
            "--install-runtimes/--no-install-runtimes",
            help="Install python-science when a job needs it.",
            show_default="yes for a new miner",
        ),
    ] = None
    machine_name: Annotated[
        str | None,
        _option(
            metavar="NAME",
            help="The name by which a group sees and chooses this machine.",
            show_default="its host name",
        ),
    ] = None
    labels: Annotated[
        list[str] | None,
        _option(
            "--labels",
            "--label",
            metavar="WORDS",
            help="Words for which native calls can ask, such as avx512,ssd. They replace the former ones.",
            show_default="none",
        ),
    ] = None

    def settings(self) -> dict[str, Any]:
        """Return the settings that these options give, or raise `BadArgument` or `IdleUnknown`."""
        given: dict[str, Any] = {
            "hours": self.hours,
            "when_idle": self.when_idle,
            "keep_awake": self.keep_awake,
            "cores_per_member": self.cores_per_member,
            "read_mb_per_second": self.read_mb_per_second,
            "install_runtimes": self.install_runtimes,
        }
        if self.owners:
            given["owners"] = [checksum_address(address_option(each, "--owner")) for each in self.owners]
        given |= self._naming()
        memory_bytes = None if self.memory in (None, "auto") else parse_memory(str(self.memory))
        if self.memory is not None:
            given["job_memory_mb"] = (memory_bytes or 0) >> 20
        # A node that starts in the background could only log a problem.
        check_share(memory_bytes, self.hours, bool(self.when_idle))
        if self.when_idle:
            is_idle()
        if self.keep_awake:
            require_linux("--keep-awake")
            if problem := inhibitor_problem():
                warn(problem)
        return {name: value for name, value in given.items() if value is not None}

    def _naming(self) -> dict[str, Any]:
        """Return the name and the labels. An empty text removes them."""
        labels = list(dict.fromkeys(comma_separated(self.labels)))
        try:
            check_naming(self.machine_name, labels)
        except InvalidSetting as error:
            raise BadArgument(error.for_flag()) from None
        return {"machine_name": self.machine_name, "labels": labels if self.labels else None}
