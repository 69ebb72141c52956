"""Changes a member's settings, and checks the result."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from noria.enclave.machine import plan_launch
from noria.enclave.notices import PPID_NOTICE
from noria.network.names import is_name
from noria.node.config import NodeConfig
from noria.node.config_file import changes_to
from noria.node.config_sources import Setting
from noria.node.group.invitation import HOST, PEER_PORT, RPC_PORT
from noria.node.group.ports import EVERYWHERE
from noria.operate.miner.config import mine_config, miner_config, saved_options
from noria.operate.miner.folder import CONFIG, KEY, saved_settings
from noria.operate.miner.network import find_target
from noria.operate.miner.options import MiningOptions
from noria.operate.network.group.folder import LOOPBACK, Member, has_chain, load_member
from noria.operate.network.group.public import DEFAULTS, check_founder
from noria.operate.reports import Report
from noria.primitives.errors import BadArgument


def with_options(
    folder: Path, member: Member, settings: Mapping[str, Any], report: Report, **options: object
) -> Member:
    """Return `with_settings` with these fields too, or raise `BadArgument`. None keeps a field's value."""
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
    member = with_settings(folder, member, settings)
    config, _ = member_config(folder, member)
    # Check the machine and warn now, because the node runs in the background.
    if config.enclave:
        plan_launch(config.job_workers)
        if config.register_enclave:
            report("warning", PPID_NOTICE)
    return member


def with_settings(folder: Path, member: Member, settings: Mapping[str, Any]) -> Member:
    """Return a member with other settings for its node. An empty value resets one."""
    saved = saved_options(folder) | member.settings
    return replace(member, settings=saved | changes_to(saved, settings))


def member_config(
    folder: Path, member: Member, peers: Sequence[str] = ()
) -> tuple[NodeConfig, list[Setting]]:
    """Return `miner_config` for a member or a founder, or raise `BadArgument`."""
    check_founder(member)
    defaults: dict[str, Any] = {"checkpoint": member.checkpoint or None, "full": member.full}
    # Invitations and other machines name these ports.
    fixed = {
        "listen": [f"/ip4/{member.host}/tcp/{member.port}"],
        "rpc_port": member.rpc_port,
        "bootstrap": peers,
    }
    if member.is_public:
        defaults |= DEFAULTS
    else:
        fixed["rpc_host"] = member.host
    config, settings = miner_config(
        folder, member.settings, defaults=defaults, fixed=fixed, has_bond=member.bond
    )
    # This machine's own commands ask a founder's node on loopback.
    if member.is_public and config.rpc_host not in (LOOPBACK, EVERYWHERE):
        raise BadArgument(f"{folder / CONFIG}: rpc_host must be {LOOPBACK} or {EVERYWHERE}")
    if config.agents and config.agents in (member.port, member.rpc_port):
        raise BadArgument(f"--agents {config.agents} is another port of this node: choose a free one")
    if member.address and is_name(member.address) and not member.is_public:
        # Laptops call the RPC by the name in this member's invitations.
        config = dataclasses.replace(config, allowed_hosts=(*config.allowed_hosts, member.address.lower()))
    return config, settings


def has_miner(folder: Path) -> bool:
    """Return whether a folder is a member's or any other miner's."""
    return load_member(folder) is not None or (folder / KEY).exists() or (folder / CONFIG).exists()


def folder_settings(folder: Path) -> list[Setting]:
    """Return the settings that a start without options gives a member's or any other miner's folder."""
    if (member := load_member(folder)) is not None:
        return member_config(folder, member, saved_settings(folder).bootstrap)[1]
    target = find_target(folder, None, None, None) if has_chain(folder) else None
    return mine_config(folder, MiningOptions(), target)[1]
