"""The options with which a machine's owner lets members run native code."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from noria.cli.mining.conda import CondaOption, conda_option, warn_of_conda
from noria.cli.mining.connections import ConnectOption, ProxyOption, policy_option, warn_of_connections
from noria.cli.network.output import printer
from noria.cli.shared.node_access import address_option
from noria.cli.shared.output import warn
from noria.cli.shared.quantities import Size
from noria.market.messages import GPU_CORES, GPU_CORES_MAX
from noria.node.config import JOB_STORAGE_MB_MAX, NATIVE_SCRIPTS_MAX
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument

WARNING: Final = (
    "--native lets other people's programs run on this machine, in a jail. A kernel bug lets a call out, and "
    "it can then take the miner's keys and bond: keep the kernel updated. --no-native withdraws your consent"
)
SCRIPTS_WARNING: Final = (
    "--native-scripts lets members leave scripts here, which run for up to 14 days at any hour, and connect "
    "to the other members. --native-scripts 0 withdraws your consent, and ends them"
)
GPU_WARNING: Final = (
    "--gpus is experimental, and exposes the GPU's driver to calls. A bug in it lets a call out, and a "
    "call may read what others have left in the GPU's memory. Try `noria doctor` first. Calls get: {}"
)
_option: Final = partial(typer.Option, rich_help_panel="Native code")
PathsOption = Annotated[
    list[Path] | None,
    _option("--native-path", metavar="FOLDER", help="Let calls read this folder. May be repeated."),
]
PythonsOption = Annotated[
    list[str] | None,
    _option(
        "--native-python",
        metavar="PYTHON",
        help="Offer a program, a version such as 3.13, `installed` or `all`. May be repeated.",
    ),
]
StorageOption = Annotated[
    int | None,
    _option(
        parser=Size(bare="GiB", least=1 << 30, most=JOB_STORAGE_MB_MAX << 20),
        help="Disk space for calls' files and packages, such as 100GiB.",
        show_default="half the free space",
    ),
]


@dataclass(frozen=True, slots=True)
class NativeOptions:
    """The options that give the native settings of `noria.node.config.NodeConfig`."""

    native: Annotated[
        bool | None,
        _option("--native/--no-native", help="Run the members' programs in a jail.", show_default="no"),
    ] = None
    native_for: Annotated[
        list[str] | None,
        _option(metavar="0x…,0x…", help="Like --native, but for these accounts instead of the members."),
    ] = None
    native_paths: PathsOption = None
    native_pythons: PythonsOption = None
    native_storage: StorageOption = None
    native_scripts: Annotated[
        int | None,
        _option(
            metavar="N",
            min=0,
            max=NATIVE_SCRIPTS_MAX,
            help="Run up to this many scripts of `noria job submit`, also while the machine rests.",
            show_default="0",
        ),
    ] = None
    native_connect: ConnectOption = None
    native_proxy: ProxyOption = None
    native_conda: CondaOption = None
    gpus: Annotated[
        str | None,
        _option(metavar="all|0,1|none", help="Let calls use these GPUs (experimental).", show_default="none"),
    ] = None
    gpu_price: Annotated[
        int | None,
        _option(
            metavar="CORES",
            min=1,
            max=GPU_CORES_MAX,
            help="A GPU costs as much as this many cores.",
            show_default=str(GPU_CORES),
        ),
    ] = None

    def settings(
        self,
        keys: Path,
        saved: Mapping[str, Any] | None = None,
        fleet: Mapping[str, Any] | None = None,
        *,
        is_saved: bool = False,
    ) -> dict[str, Any]:
        """Return the `saved` settings with these options. Consent tries the jail and prints the warning.

        `keys` is the folder that calls must never see. ``--no-native`` resets all settings. A miner whose
        `fleet` settings take agents needs no jail of its own. If the result `is_saved`, a first consent
        includes the installed Pythons. Other commands cannot tell a first consent from an old one.

        Raises
        ------
        BadArgument, JailUnavailable
            If an option is invalid, or this machine cannot run a jail.
        """
        # The variable is saved like the option, so a restart from another shell does not bypass the proxy.
        shell_proxy = os.environ.get("NORIA_NATIVE_PROXY")
        if shell_proxy and saved and saved.get("native_connect"):
            saved = {"native_proxy": shell_proxy, **saved}
        listed = [part.strip() for text in self.native_for or () for part in text.split(",")]
        given: dict[str, Any] = {
            "native_for": [checksum_address(address_option(each, "--native-for")) for each in listed],
            "native_paths": [str(path.expanduser().absolute()) for path in self.native_paths or ()],
            "native_pythons": [],
            "native_storage_mb": self.native_storage and self.native_storage >> 20,
            "native_connect": list(self.native_connect or ()),
            "native_proxy": self.native_proxy,
            "native_conda": self.native_conda,
            "native_scripts": self.native_scripts or 0,
            "native_gpus": self.gpus,
            "native_gpu_price": self.gpu_price,
        }
        # Unlike the other options, this one can withdraw a consent.
        scripts = {} if self.native_scripts is None else {"native_scripts": self.native_scripts}
        if self.native is False or not (self.native or listed):
            if self.gpus or self.gpu_price:
                raise BadArgument("--gpus and --gpu-price need --native: add it")
            if self.native_connect or self.native_proxy:
                raise BadArgument("--native-connect and --native-proxy need --native: add it")
            if self.native_conda is not None:
                raise BadArgument("--native-conda needs --native: add it")
            if self.native_scripts:
                raise BadArgument("--native-scripts needs --native: add it")
            if self.native_pythons or any(given.values()):
                raise BadArgument("--native-for, -path, -python and -storage need --native: add it")
            return {**(saved or {}), **scripts} if self.native is None else {"native": False, **given}
        if self.native_connect and not self.native_proxy:
            given["native_proxy"] = shell_proxy
        settings = {**(saved or {}), "native": True} | {name: value for name, value in given.items() if value}
        settings |= scripts
        from noria.jail.machine import JailUnavailable
        from noria.operate.miner.machine import offered_gpus, try_jail
        from noria.operate.miner.pythons import check_programs, choose_pythons

        policy = policy_option(settings.get("native_connect"), settings.get("native_proxy"))
        fleet = fleet or {}
        conda = settings.get("native_conda") if self.native_conda is None else self.native_conda
        channels = conda_option(conda, has_agents=fleet.get("agents") is not None)
        if fleet.get("agents_only") and self.gpus not in (None, "none"):
            raise BadArgument("--agents-only leaves this machine's GPUs unused: give --gpus to `noria agent`")
        if settings.get("native_scripts") and fleet.get("agents") is not None:
            raise BadArgument("a miner with agents runs no scripts: give --native-scripts 0, or no --agents")
        try:
            connection_problem = try_jail(settings, keys.absolute(), policy)
        except JailUnavailable as error:
            if fleet.get("agents") is None:
                raise
            warn(f"this miner runs native calls only on its agents, because {error}")
        else:
            if connection_problem:
                warn(f"this machine offers no connections: {connection_problem}")
        gpus = offered_gpus(settings)
        before = saved or {}
        is_new = is_saved and not (before.get("native") or before.get("native_for"))
        earlier = before.get("native_pythons") or ()
        if is_saved:
            check_programs(set(self.native_pythons or ()) - set(earlier))
        pythons = choose_pythons(self.native_pythons or (), [keys], printer(), earlier, is_new=is_new)
        if pythons or earlier:
            settings["native_pythons"] = pythons
        warn(WARNING)
        warn_of_connections(policy)
        warn_of_conda(channels)
        if settings.get("native_scripts"):
            warn(SCRIPTS_WARNING)
        if gpus:
            warn(GPU_WARNING.format(", ".join(gpus)))
        elif self.gpu_price:
            warn("this machine offers no GPU, so --gpu-price applies only to agents: add --gpus for its own")
        return settings
