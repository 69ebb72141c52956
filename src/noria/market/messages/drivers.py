"""Requests and responses about drivers, the scripts that `noria job submit` leaves with a member.

They need no job and no session.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal, TypeAlias

from msgspec import Meta

from noria.bindings.typed_data import signer_of
from noria.market.messages.fields import PIECE_BYTES_MAX, Count, Hash, Message, Miner, Reason, Signed
from noria.primitives.hashes import keccak256
from noria.primitives.types import Hash32

DRIVER_NAME: Final = r"[0-9a-f]{16}"
SCRIPT_FILES_MAX: Final = 2048
"""Most files in one `ScriptAnswer`. `ScriptAnswer.next_offset` leads to the others."""
SCRIPT_PATH_MAX: Final = 1024
SCRIPT_BATCH_MAX: Final = 256
"""Most files in one ``read-many``. Their paths fit a message, even at four bytes for each character."""
OMITTED_MAX: Final = 32

ScriptAction: TypeAlias = Literal["state", "log", "files", "read", "read-many", "stop", "cancel", "delete"]
ScriptPhase: TypeAlias = Literal["stored", "running", "ended"]
ScriptPath: TypeAlias = Annotated[str, Meta(max_length=SCRIPT_PATH_MAX)]


class Grant(Message, frozen=True):
    """Lets a driver's account count as its owner for a time. Both sign `digest`.

    The owner's signature keeps a stranger from using the owner's rights. The account's keeps a member from
    claiming another's driver.

    Attributes
    ----------
    owner, account, host
        The accounts of the wallet, of the driver, and of the member that runs the driver.
    session, since_block
        The session key's address of the outer job, which pays the host, and a block before its opening.
    until
        The end, in seconds since 1970.
    """

    owner: Miner
    account: Miner
    host: Miner
    session: Miner
    since_block: Count
    until: Count
    owner_signature: Signed
    account_signature: Signed

    def digest(self, genesis_root: Hash32) -> Hash32:
        """Return the hash of all fields but the signatures."""
        addresses = self.owner + self.account + self.host + self.session
        numbers = self.since_block.to_bytes(8, "big") + self.until.to_bytes(8, "big")
        return keccak256(b"noria/grant/1" + genesis_root + addresses + numbers)

    def is_signed(self, genesis_root: Hash32) -> bool:
        """Return whether two different accounts have signed the grant for this network."""
        digest = self.digest(genesis_root)
        return (
            self.owner != self.account
            and signer_of(digest, self.owner_signature) == self.owner
            and signer_of(digest, self.account_signature) == self.account
        )


class OnBehalf(Message, frozen=True, tag="on-behalf"):
    """Show a grant before `Native` and `Hello`. Any peer may send it. The response is `Granted`."""

    grant: Grant


class Granted(Message, frozen=True, tag="granted"):
    """The miner has stored the grant, which is live."""


class Scripts(Message, frozen=True):
    """What a miner offers to drivers.

    Attributes
    ----------
    free
        The number of further drivers that it takes now.
    uptime_percent, observed_hours
        By its own word, how much of the recent time it has been on, and how long that time is.
    memory_bytes, storage_bytes
        The most memory that a further driver may ask for, and the room for its files, sent and written.
    """

    free: Count
    uptime_percent: Annotated[int, Meta(ge=0, le=100)]
    observed_hours: Count = 0
    memory_bytes: Count = 0
    storage_bytes: Count = 0


class AskScript(Message, frozen=True, tag="script", omit_defaults=True):
    """Look at one of the signer's drivers, or stop or delete it. The response is `ScriptAnswer`.

    Attributes
    ----------
    signature
        The owner's wallet signs `script_digest`, which names the sending peer.
    name
        The driver's name.
    path
        The file to ``read``, or the key of the call to ``cancel``.
    offset
        The first byte for ``log`` and ``read``, and the first entry for ``files``.
    paths
        The files for ``read-many``.
    """

    signature: Signed
    name: Annotated[str, Meta(pattern=rf"\A{DRIVER_NAME}\Z")]
    action: ScriptAction
    path: ScriptPath = ""
    offset: Count = 0
    paths: Annotated[tuple[ScriptPath, ...], Meta(max_length=SCRIPT_BATCH_MAX)] = ()


def script_digest(genesis_root: Hash32, peer: str) -> Hash32:
    """Return the hash that a wallet signs to ask about its drivers as this peer."""
    return keccak256(b"noria/script/1" + genesis_root + peer.encode())


class ScriptState(Message, frozen=True, omit_defaults=True):
    """How far a driver has come.

    Attributes
    ----------
    reason, exit_code
        Why it has ended, and the script's exit code if it has one.
    starts
        How often the host has started it.
    is_funded
        Whether the host's node shows the outer job, its cap and the purse.
    has_dropped_files
        Whether the host has deleted set-aside or kept files, so that the script stays within its storage.
    """

    name: Annotated[str, Meta(pattern=rf"\A{DRIVER_NAME}\Z")]
    phase: ScriptPhase
    reason: Reason = ""
    exit_code: Annotated[int, Meta(ge=-255, le=255)] | None = None
    starts: Count = 0
    is_funded: bool = False
    has_dropped_files: bool = False


class ScriptFile(Message, frozen=True, omit_defaults=True):
    """A file of a driver's project, or a folder if its path ends with a slash.

    Attributes
    ----------
    hash
        The hash of its content; None unless it is a file that can return.
    is_omitted
        Whether it cannot return. Nothing is then known of the paths below it. The empty path is the project.
    """

    path: ScriptPath
    size: Count = 0
    hash: Hash | None = None
    is_deleted: bool = False
    is_executable: bool = False
    is_omitted: bool = False


class ScriptAnswer(Message, frozen=True, tag="script-answer", omit_defaults=True):
    """The response to `AskScript`. `next_offset` is the offset of the rest; None if there is no more.

    With the first of the `files` come sentences about the `omitted` ones, such as links, which cannot return.
    `contents` has the first files of a ``read-many``, up to `PIECE_BYTES_MAX`. An unreadable one is empty.
    """

    state: ScriptState | None = None
    files: Annotated[tuple[ScriptFile, ...], Meta(max_length=SCRIPT_FILES_MAX)] = ()
    data: Annotated[bytes, Meta(max_length=PIECE_BYTES_MAX)] = b""
    next_offset: Count | None = None
    omitted: Annotated[tuple[Reason, ...], Meta(max_length=OMITTED_MAX)] = ()
    contents: Annotated[tuple[bytes, ...], Meta(max_length=SCRIPT_BATCH_MAX)] = ()
