"""The options of `noria network create` and `join`, and how they change a member's settings."""

from __future__ import annotations

import re
from dataclasses import asdict, dataclass
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Final

import typer
from msgspec.structs import replace

from noria.cli.mining.enclave import EnclaveOptions, check_enclave_options
from noria.cli.mining.hosting import HostingOption
from noria.cli.mining.native import NativeOptions
from noria.cli.mining.oracle import OracleOptions
from noria.cli.shared.node_options import RelayOption, relay_settings
from noria.cli.shared.output import warn
from noria.enclave.machine import plan_launch
from noria.enclave.notices import PPID_NOTICE
from noria.node.group.invitation import HOST, PEER_PORT, RPC_PORT
from noria.operate.miner.folder import group_folder
from noria.operate.miner.options import CORES_MAX, usable_cores
from noria.operate.network.group.folder import Member
from noria.primitives.errors import BadArgument

WAIT_SECONDS: Final = 3_600.0

DirOption = Annotated[
    Path | None,
    typer.Option(
        "--dir", help="Folder for this machine's keys and data.", show_default="~/.local/share/noria/group"
    ),
]
ForegroundOption = Annotated[
    bool, typer.Option("--foreground", help="Run a group's node in this terminal until Ctrl-C.")
]
ScienceOption = Annotated[
    bool,
    typer.Option(
        "--science",
        help="Let a new network run NumPy, pandas and scikit-learn. Each machine needs 4 GB of memory.",
    ),
]
WaitOption = Annotated[
    float,
    typer.Option(
        "--wait", "--wait-seconds", metavar="SECONDS", min=1, help="Longest wait for the network's start."
    ),
]


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberOptions:
    """The options that a group's creator and its other members share. None keeps a saved value."""

    folder: DirOption = None
    host: Annotated[
        str | None,
        typer.Option(
            help="IPv4 address to listen on; outgoing connections must use it too.", show_default="all"
        ),
    ] = None
    port: Annotated[
        int | None,
        typer.Option(min=0, max=65_535, help="Port for peers and work; 0 picks one.", show_default="30400"),
    ] = None
    rpc_port: Annotated[
        int | None,
        typer.Option(
            min=0, max=65_535, help="Port for invitations and JSON-RPC; 0 picks one.", show_default="8545"
        ),
    ] = None
    address: Annotated[
        str | None,
        typer.Option(help="This machine's address or host name in invitations.", show_default="detected"),
    ] = None
    relay: RelayOption = None
    cores: Annotated[
        int | None,
        typer.Option(
            min=0, max=CORES_MAX, help="Units to run in parallel.", show_default="all cores but one"
        ),
    ] = None
    enclave: EnclaveOptions
    oracle: OracleOptions
    native: NativeOptions
    hosting: HostingOption = None
    service: Annotated[
        bool | None,
        typer.Option(
            "--service/--no-service", help="Have systemd start the node with the machine.", show_default="yes"
        ),
    ] = None
    foreground: ForegroundOption = False
    wait_seconds: WaitOption = WAIT_SECONDS

    def apply(self, member: Member, **others: object) -> Member:
        """Return a member's settings with these options and a command's own, or raise `BadArgument`."""
        return _changed(
            member,
            host=self.host,
            port=self.port,
            rpc_port=self.rpc_port,
            address=self.address,
            relay=tuple(self.relay) if self.relay else None,
            cores=self.cores,
            service=self.service,
            hosting=self.hosting,
            oracle=self.oracle.settings() or None,
            native=self.native.settings(self.folder or group_folder(), member.native),
            **asdict(self.enclave),
            **others,
        )


def _changed(member: Member, **options: object) -> Member:
    """Apply the options that the user has given. The others keep their saved values."""
    given = {name: value for name, value in options.items() if value is not None}
    for name, default in (("port", PEER_PORT), ("rpc_port", RPC_PORT)):
        # Other machines know the port that an earlier run has picked.
        if given.get(name) == 0 and getattr(member, name) != default:
            del given[name]
    member = replace(member, **given)
    try:
        IPv4Address(member.host)
    except ValueError:
        raise BadArgument(f"--host {member.host!r:.80} is not an IPv4 address such as 192.0.2.1") from None
    if member.address and not re.fullmatch(HOST, member.address.lower()):
        raise BadArgument(f"--address {member.address!r:.80} is neither an IPv4 address nor a host name")
    if given.get("enclave") is False and "pccs" not in given:
        member = replace(member, pccs="")
    if member.oracle.get("oracle") and not member.bond:
        raise BadArgument("--oracle needs a bonded miner: pass --bond or --no-oracle")
    if member.runs_native and not member.bond:
        raise BadArgument("--native needs a bonded miner: pass --bond or --no-native")
    if member.hosting and not member.bond:
        raise BadArgument("--hosting needs a bonded miner: pass --bond or --no-hosting")
    relay_settings(member.relay)
    _check_enclave(member)
    return member


def _check_enclave(member: Member) -> None:
    """Check the machine and warn now, because the node runs in the background."""
    check_enclave_options(
        enclave=member.enclave,
        pccs=member.pccs or None,
        registers=member.register_enclave,
        has_bond=member.bond,
    )
    if member.enclave:
        plan_launch(usable_cores(member.cores))
        if member.register_enclave:
            warn(PPID_NOTICE)
