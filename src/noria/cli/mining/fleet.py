"""The options with which a miner takes agents."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from noria.cli.shared.output import warn
from noria.node.config import FLEET_SETTINGS, PORT_MAX, check_agents
from noria.node.errors import InvalidSetting
from noria.primitives.errors import BadArgument

_option: Final = partial(typer.Option, rich_help_panel="Agents")
NoAgentsOption = Annotated[bool, _option("--no-agents", help="Forget the saved options for agents.")]


@dataclass(frozen=True, slots=True)
class FleetOptions:
    """The options that give the settings of `noria.node.config.NodeConfig` with the same names."""

    agents: Annotated[
        int | None,
        _option(metavar="PORT", min=0, max=PORT_MAX, help="Take agents on this port; 0 picks a free one."),
    ] = None
    agents_host: Annotated[
        str | None,
        _option(
            metavar="IP",
            help="Listening address for agents.",
            show_default="as for peers, but not loopback with --batch",
        ),
    ] = None
    agents_only: Annotated[
        bool | None,
        _option("--agents-only/--no-agents-only", help="Run no jobs on this machine.", show_default="no"),
    ] = None
    batch: Annotated[
        Path | None, _option(metavar="FILE", help="Submit agents to the batch systems in this TOML file.")
    ] = None

    def settings(self, saved: Mapping[str, Any] | None = None, *, is_off: bool = False) -> dict[str, Any]:
        """Return the `saved` settings for agents with these options. `is_off` resets them.

        Raises
        ------
        BadArgument
            If an option is invalid, or contradicts another.
        """
        given = {name: value for name, value in asdict(self).items() if value is not None}
        if is_off:
            if given:
                raise BadArgument("--no-agents contradicts the other options for agents: remove it or them")
            return dict.fromkeys(FLEET_SETTINGS)
        if self.batch is not None:
            from noria.cluster.jobqueue.options import warnings_of
            from noria.cluster.jobqueue.profiles import read_profiles, require_parsl

            require_parsl()
            for profile in read_profiles(self.batch.expanduser()):
                for warning in warnings_of(profile):
                    warn(warning)
            given["batch"] = str(self.batch.expanduser().absolute())
        settings = {name: value for name, value in (saved or {}).items() if name in FLEET_SETTINGS} | given
        try:
            if given:
                check_agents(**settings)
        except InvalidSetting as error:
            raise BadArgument(error.for_flag()) from None
        return settings
