"""Changes a member's settings, and checks the result."""

from __future__ import annotations

import re
from ipaddress import IPv4Address

from msgspec.structs import replace

from noria.enclave.machine import plan_launch
from noria.enclave.notices import PPID_NOTICE
from noria.node.config import check_rest
from noria.node.errors import InvalidSetting
from noria.node.group.invitation import HOST, PEER_PORT, RPC_PORT
from noria.operate.miner.options import usable_cores
from noria.operate.miner.settings import check_enclave_options, relay_settings
from noria.operate.network.group.folder import Member
from noria.operate.network.group.public import check_founder
from noria.operate.reports import Report
from noria.primitives.errors import BadArgument
from noria.primitives.machine.hours import ALWAYS


def with_options(member: Member, report: Report, **options: object) -> Member:
    """Return a member's settings with these fields, or raise `BadArgument`. None keeps a saved value."""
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
    check_founder(member)
    relay_settings(member.relay)
    check_sharing(member)
    _check_enclave(member, report)
    return member


def check_sharing(member: Member) -> None:
    """Raise `BadArgument` if a member's hours or idleness contradict its agents."""
    sharing = member.sharing
    try:
        check_rest(sharing.get("hours", ALWAYS), sharing.get("when_idle", False), member.fleet.get("agents"))
    except InvalidSetting as error:
        raise BadArgument(error.for_flag()) from None


def _check_enclave(member: Member, report: Report) -> None:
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
            report("warning", PPID_NOTICE)
