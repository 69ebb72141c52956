"""How a public network's founder differs from a group's member: its node's settings, and what it refuses."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from noria.light.genesis import genesis_root_of
from noria.node.config import NodeConfig
from noria.node.config_sources import file_settings
from noria.node.errors import InvalidConfiguration
from noria.node.group.ports import EVERYWHERE
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.folder import MineFolder, write_private
from noria.operate.network.group.folder import LOOPBACK, Member
from noria.operate.reports import Report
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument, OperationError

SETTINGS_FILE: Final = "node.toml"
DEFAULTS: Final[dict[str, Any]] = {
    "max_peers": 128,
    "rpc_host": LOOPBACK,
    "rpc_public": True,
    "rpc_proxy": (LOOPBACK,),
    "allowed_hosts": ("*",),
    "cors_origins": ("*",),
    "faucet": True,
    "faucet_bonds": NodeConfig().faucet_bonds,
}
"""A founder serves strangers, through a proxy on its own machine."""
CHANGEABLE: Final = (
    *DEFAULTS,
    "peers",
    "external",
    "trust_clock",
    "keep_blocks_days",
    "job_storage_mb",
    "work_storage_mb",
    "log_level",
)
"""The settings that the file may hold. The options of `create` and `join` give the others."""
NO_INVITATIONS: Final = (
    "its one invitation ends at genesis, and strangers join with the file of `noria network publish`"
)
NO_MEMBERS: Final = (
    "it has no members, and a miner runs native code only for the accounts in its --native-for"
)
NO_MEMBER_UPGRADES: Final = (
    "any registered miner could choose the time, so the founders sign it: run `noria network publish` with "
    "--upgrade-at"
)


def refuse_if_public(member: Member, reason: str) -> None:
    """Raise `OperationError` with a reason if a group's command is run on a public network."""
    if member.is_public:
        raise OperationError(f"{member.name} is a public network: {reason}")


def check_founder(member: Member) -> None:
    """Raise `BadArgument` if a public network's founder has options that suit only a group."""
    if not member.is_public:
        return
    if member.runs_native and not member.native.get("native_for"):
        raise BadArgument(
            "a public network has no members for --native: name the accounts that you trust with "
            "--native-for, or pass --no-native"
        )
    if not member.bond or member.checkpoint:
        raise BadArgument("a founder starts at genesis with a bond: pass --bond, and no --checkpoint")


def report_founders(home: MineFolder, own: bytes, report: Report) -> None:
    """Show the stored chain's founders, because only people can tell whether the lobby has added its own."""
    spec = NodeFolder(home.node).specification(None)
    root = genesis_root_of(spec)
    lines = [f"{spec.name} has the genesis root 0x{root.hex()} and {len(spec.miners)} founders:"]
    for miner in spec.miners:
        note = " (this machine)" if miner.address == own else ""
        lines.append(f"    {checksum_address(miner.address)}{note}")
    report("block", "\n".join(lines))
    report(
        "info",
        "Compare the root and the accounts with the other founders. If the roots differ, or an account is "
        "nobody's, sign no network file and found the network again.",
    )
    if warning := spec.rehearsal_warning:
        report("warning", warning)


def founder_config(folder: Path, config: NodeConfig) -> NodeConfig:
    """Apply the settings in a founder's file, which the first call creates. Raise `InvalidConfiguration`."""
    path = folder / SETTINGS_FILE
    if not path.exists():
        write_private(path, _first_file().encode())
    given = file_settings(path)
    if others := [name for name in given if name not in CHANGEABLE]:
        raise InvalidConfiguration(f"{path}: remove {others[0]}; the file takes only {', '.join(CHANGEABLE)}")
    settings = DEFAULTS | given
    # This machine's own commands ask the node on loopback.
    if settings["rpc_host"] not in (LOOPBACK, EVERYWHERE):
        raise InvalidConfiguration(f"{path}: rpc_host must be {LOOPBACK} or {EVERYWHERE}")
    try:
        return replace(config, **settings)
    except InvalidConfiguration as error:
        raise InvalidConfiguration(f"{path}: {error}") from error


def _first_file() -> str:
    lines = ["# The settings of this founder's node. After a change, run `noria network down` and `up`."]
    lines += [f"{name} = {msgspec.json.encode(value).decode()}" for name, value in DEFAULTS.items()]
    return "\n".join(lines) + "\n"
