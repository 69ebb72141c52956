"""A member's folder: a miner's folder with the group's settings and the state of its node's process."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from noria.execution.spec.chain_spec import ChainSpec
from noria.market.sponsorship import Sponsor
from noria.node.config_file import LIMITS, changes_to, read_settings, write_settings
from noria.node.devnet.processes import verified_pid
from noria.node.errors import InvalidConfiguration
from noria.node.group.errors import StoreUnusable
from noria.node.group.invitation import (
    KEY_BYTES,
    PEER_PORT,
    RPC_PORT,
    GroupKeys,
    Invitation,
    parse_invitation,
)
from noria.node.group.issued import (
    ALLOWANCE,
    LIFE_SECONDS,
    NATIVE_ALLOWANCE,
    NATIVE_LIFE_SECONDS,
    IssuedInvitations,
)
from noria.node.group.messages import NetworkKind
from noria.node.group.ports import EVERYWHERE, machine_name, own_address
from noria.node.storage.data_dir import SPEC_FILE
from noria.operate.miner.folder import (
    CONFIG,
    GROUP_SETTINGS,
    NODE,
    PID,
    SETTINGS_BYTES_MAX,
    group_folder,
    write_private,
)
from noria.operate.miner.settings import relay_settings
from noria.primitives.decoding import UndecodableText, decode_text
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.system.processes import may_work_in
from noria.primitives.types import Address, Wei

LOOPBACK: Final = "127.0.0.1"
STATE: Final = "state.json"


class Member(msgspec.Struct, frozen=True):
    """A member's settings.

    Attributes
    ----------
    name, code
        The group's name, and the code of the invitation with which this machine created or joined it.
    is_creator
        Whether this machine ran the lobby.
    host, port, rpc_port
        The listening address, and the ports for peers and for RPC.
    address
        The address in this machine's invitations; empty for its current one.
    service
        Whether to register the node with systemd.
    bond
        Whether the miner registers with a bond.
    checkpoint, full
        Where the node starts, as the last `join` command has chosen. An empty `checkpoint` means any.
    science
        Whether this machine creates the group with ``python-science``.
    group_key
        The key that all members share. None if it derives from `code`, as in release 0.2.
    invited_by
        This machine's latest invitation; empty if it has no issuer.
    has_native_peers
        Whether the machine that invited this one called the group native.
    settings
        The values of ``node.toml``. Only they hold the owner's consent. None marks a value for removal.
    kind
        Whether the machine is a group's member, or a founder of a public network or its rehearsal.
    """

    name: str
    code: str
    is_creator: bool = False
    host: str = EVERYWHERE
    port: int = PEER_PORT
    rpc_port: int = RPC_PORT
    address: str = ""
    service: bool = True
    bond: bool = True
    science: bool = False
    checkpoint: str = ""
    full: bool = False
    group_key: Annotated[bytes, msgspec.Meta(min_length=KEY_BYTES, max_length=KEY_BYTES)] | None = None
    invited_by: str = ""
    has_native_peers: bool = False
    settings: dict[str, Any] = {}
    kind: NetworkKind = "group"

    def __repr__(self) -> str:
        return f"Member({self.name!r})"

    @property
    def is_public(self) -> bool:
        """Whether this machine founds a public network."""
        return self.kind != "group"

    @property
    def url(self) -> str:
        """The node's RPC URL for programs on this machine."""
        host = LOOPBACK if self.is_public or self.host == EVERYWHERE else self.host
        return f"http://{host}:{self.rpc_port}"

    @property
    def runs_native(self) -> bool:
        """Whether this machine's owner lets members run native code."""
        return bool(self.settings.get("native"))

    @property
    def is_native(self) -> bool:
        """Whether the group uses the native tier, as far as this machine knows."""
        return not self.is_public and (self.runs_native or self.has_native_peers)

    @property
    def allowance(self) -> Wei:
        """The default allowance of this member's invitations."""
        return NATIVE_ALLOWANCE if self.is_native else ALLOWANCE

    @property
    def invitation_seconds(self) -> int:
        """The default life of this member's invitations."""
        return NATIVE_LIFE_SECONDS if self.is_native else LIFE_SECONDS

    def join_command(self, line: str) -> str:
        """Return the command with which another machine joins the group."""
        native = " --native" if self.is_native else ""
        # An application needs three hosts, so a group's host is of no use alone.
        hosting = " --hosting" if self.settings.get("hosting") and not self.is_public else ""
        return f"noria network join {line}{native}{self._conda_option()}{hosting}"

    def _conda_option(self) -> str:
        """Return the option for this member's conda channels. A URL may hold a token, so none is shown."""
        entries = (self.settings.get("native_conda") or "").split(",")
        names = [re.sub(r"(?s)=.*", "=URL", entry).strip() for entry in entries]
        return (
            f" --native-conda {','.join(names)}" if self.is_native and names not in ([""], ["none"]) else ""
        )

    def group_keys(self) -> GroupKeys:
        """Return the keys with which members greet each other."""
        return GroupKeys(self.group_key or self.code)

    def old_fund(self, spec: ChainSpec) -> PrivateKey | None:
        """Return the fund of a group from release 0.2, if this machine has its key."""
        fund = self.group_keys().fund
        return fund if fund.address in spec.alloc else None

    def sponsor(self) -> Sponsor | None:
        """Return the issuer of this machine's invitation, if it has one."""
        return parse_invitation(self.invited_by).sponsor() if self.invited_by else None

    def invitation(self, code: str = "") -> Invitation:
        """Return a code, by default the saved one, with this machine's address, or raise `GroupError`."""
        host = self.address or (own_address() if self.host == EVERYWHERE else self.host)
        return Invitation(host, self.rpc_port, code or self.code)


class _FormerSettings(msgspec.Struct):
    """The node's settings that releases up to 0.5.0 kept in ``group.json``. `save_member` moves them."""

    job_workers: int = msgspec.field(default=0, name="cores")
    enclave: bool = False
    pccs: str = ""
    register_enclave: bool = True
    hosting: bool = False
    relay: tuple[str, ...] = ()
    oracle: dict[str, Any] = {}
    native: dict[str, Any] = {}
    fleet: dict[str, Any] = {}
    sharing: dict[str, Any] = {}
    gateway: dict[str, Any] = {}

    def values(self) -> dict[str, Any]:
        plain = {
            name: getattr(self, name) for name in ("job_workers", "enclave", "register_enclave", "hosting")
        }
        grouped = self.oracle | self.native | self.fleet | self.sharing | self.gateway
        return changes_to({}, {**plain, **grouped, **relay_settings(self.relay), "pccs": self.pccs or None})


class NodeState(msgspec.Struct, frozen=True):
    """A node's latest start-up event, or the error that stopped it (event ``error``)."""

    event: str = ""
    text: str = "starting the node"
    is_funded: bool = False
    """Whether the group paid the bond in this run."""
    notice: str = ""
    """What the node has done to its chain in this run, if its owner should know."""


def load_member(folder: Path) -> Member | None:
    """Return the settings in a folder, or None if it belongs to no group."""
    try:
        with (folder / GROUP_SETTINGS).open("rb") as file:
            data = decode_text(file.read(SETTINGS_BYTES_MAX))
        member = msgspec.json.decode(data, type=Member)
        settings = msgspec.json.decode(data, type=_FormerSettings).values()
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, msgspec.MsgspecError, UndecodableText) as error:
        raise OperationError(
            f"{folder / GROUP_SETTINGS} cannot be read ({error}): restore it, or delete only this file and "
            "repeat `noria network join`; the other files hold the keys"
        ) from None
    # A mistake in the file must not keep its owner from stopping the node. The next start reports it.
    with suppress(InvalidConfiguration):
        settings |= read_settings(folder / CONFIG)
    return msgspec.structs.replace(member, settings=settings)


def without_consents(former: Member | None) -> dict[str, Any]:
    """Return the settings for a new group in a folder. A consent for the `former` group does not cover it."""
    return {} if former is None else {name: None for name in former.settings if name not in LIMITS}


def find_member(folder: Path | None) -> tuple[Path, Member | None]:
    """Return the absolute folder for ``--dir``, and its settings if it belongs to a group."""
    folder = (folder or group_folder()).absolute()
    return folder, load_member(folder)


def save_member(folder: Path, member: Member) -> None:
    """Store a member's settings."""
    stored = msgspec.to_builtins(member)
    # This file comes first, because the other may hold the only copy of a former release's settings.
    write_settings(folder / CONFIG, changes_to(read_settings(folder / CONFIG), stored.pop("settings")))
    write_private(folder / GROUP_SETTINGS, msgspec.json.format(msgspec.json.encode(stored)))


def own_names(folder: Path) -> dict[Address, str]:
    """Return the names of the accounts that a member has invited."""
    name = machine_name()
    # The owner may be editing the file.
    with suppress(InvalidConfiguration):
        name = read_settings(folder / CONFIG).get("machine_name") or name
    try:
        return IssuedInvitations(folder).names(f"owner of {name}")
    except StoreUnusable:
        return {}  # The node logs this, and it must not block the owner's orders.


def has_chain(folder: Path) -> bool:
    """Return whether the folder has its specification. Creating and joining store it last."""
    return (folder / NODE / SPEC_FILE).exists()


def load_state(folder: Path) -> NodeState:
    """Return the state that the folder's node reported last."""
    try:
        return msgspec.json.decode((folder / STATE).read_bytes(), type=NodeState)
    except (OSError, msgspec.MsgspecError, UnicodeDecodeError):
        return NodeState()


def running_pid(folder: Path) -> int | None:
    """Return the process id of the folder's node, or None if it is not running."""
    pid = verified_pid(folder / PID)
    # The pid file in a copied folder names the original's process.
    return pid if pid is not None and may_work_in(pid, folder) else None


def command_for(verb: str, folder: Path) -> str:
    """Return a `noria network` command for a folder, quoted for a message."""
    return f"`noria network {verb}{'' if folder == group_folder() else f' --dir {folder}'}`"


def require_chain(folder: Path, member: Member) -> None:
    """Raise `OperationError` unless the member has finished creating or joining its group."""
    if not has_chain(folder):
        again = f"create {member.name}" if member.is_creator else "join INVITATION"
        advice = f"run {command_for(again, folder)} again"
        if member.is_public and not member.is_creator:
            advice += f"; {missed_genesis_advice(folder)}"
        raise OperationError(f"{member.name} has not started here yet: {advice}")


def missed_genesis_advice(folder: Path) -> str:
    """Tell a public network's founder what to do if it has signed the genesis, but has not received it."""
    return (
        f"if the network has started with this machine's signature, copy {NODE}/{SPEC_FILE} from another "
        f"founder's folder to {folder / NODE}, and run {command_for('up', folder)}"
    )


def require_unused(folder: Path, saved: Member | None) -> None:
    """Raise `BadArgument` if the folder for a new group holds a chain already."""
    if not has_chain(folder):
        return
    if saved is None:
        raise BadArgument(f"{folder} holds another chain: choose another folder with --dir")
    raise BadArgument(
        f"this machine already belongs to the group {saved.name}, and this is another one: pass a new "
        f"--dir and other ports, or delete its keys with `noria network down --remove --dir {folder}`"
    )
