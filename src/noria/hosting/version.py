"""What a version of an application holds, and the owner's order to serve it.

A version is a folder with a random salt::

    noria/settings.json   `Settings`
    noria/options.json    the options that the next version keeps. Only the owner reads it.
    noria/adapter/        the guest's source, for Python
    noria/owner           the public key that signs the owner's commands, for Python
    noria/program.wasm    the module, for WASI
    noria/service.json    the server's settings, for a native service
    packages/             the installed requirements, for Python
    app/                  the owner's files. A static site publishes these and no others.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from noria.primitives import rlp
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.primitives.keys import InvalidKey, PrivateKey, recover_address
from noria.primitives.types import Address, Hash32
from noria.work.files.manifest import Folder, FolderId
from noria.work.units.ids import BlobId

Kind: TypeAlias = Literal["python", "wasi", "static", "native"]
Read: TypeAlias = Callable[[BlobId], bytes]
Root: TypeAlias = Annotated[FolderId, msgspec.Meta(min_length=32, max_length=32)]

SETTINGS: Final = "noria/settings.json"
OPTIONS: Final = "noria/options.json"
ADAPTER: Final = "noria/adapter/"
OWNER: Final = "noria/owner"
PROGRAM: Final = "noria/program.wasm"
PACKAGES: Final = "packages/"
FILES: Final = "app/"

CHUNK_BYTES: Final = 64 << 10
VERSION_BYTES_MAX: Final = 256 << 20
SETTINGS_BYTES_MAX: Final = 64 << 10

START: Final = "exec(compile(open('/noria/adapter/boot.py', 'rb').read(), '/noria/adapter/boot.py', 'exec'))"
"""The code of a Python application's start-up. It returns, or exits with an error."""
SERVE: Final = "import noria_adapter.main\nnoria_adapter.main.serve()"
"""The code that answers one request in the start-up's image. It ends with `os._exit`."""


class InvalidVersion(Error, ValueError):
    """A folder is not a version of an application."""


class CannotHost(Error):
    """The owner's files make no version that hosts can run. The message names the cause and the remedy."""


class Settings(msgspec.Struct, frozen=True):
    """How a version runs. `entry` is ``module``, ``module:name`` or ``module:factory()``, for Python."""

    kind: Kind
    entry: str = ""
    variables: dict[str, str] = {}

    @classmethod
    def of(cls, version: Folder, read: Read) -> Settings:
        """Read the settings of an untrusted version, or raise `InvalidVersion`."""
        try:
            return msgspec.json.decode(read_file(version, SETTINGS, read, SETTINGS_BYTES_MAX), type=cls)
        except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
            raise InvalidVersion(f"{SETTINGS} is malformed: {error}") from None


def read_file(version: Folder, path: str, read: Read, bytes_max: int = VERSION_BYTES_MAX) -> bytes:
    """Return a file of a version, or raise `InvalidVersion` if it is missing or too large."""
    entry = next((entry for entry in version.entries if entry.path == path), None)
    if entry is None or entry.size > bytes_max:
        raise InvalidVersion(f"the version lacks a file {path} of at most {bytes_max:,} bytes")
    return b"".join(map(read, entry.chunks))


class Update(msgspec.Struct, frozen=True, array_like=True):
    """The owner's order to serve the version `root`. Hosts obey only a higher `number` than the last.

    A restore also replaces the `state`. `is_static` tells gateways, which cannot read secret settings, to
    check each file. The methods' `scope` names the chain and the lease, so that an order counts nowhere else.
    `is_native` marks a service. Other orders leave it out, because stored heads cover their bytes.
    """

    number: Annotated[int, msgspec.Meta(gt=0, lt=1 << 62)]
    root: Root
    state: Root | None = None
    is_static: bool = False
    signature: Annotated[bytes, msgspec.Meta(max_length=65)] = b""
    is_native: bool = False

    def signed(self, scope: bytes, owner: PrivateKey) -> Update:
        """Return this order with the owner's signature."""
        return msgspec.structs.replace(self, signature=owner.sign(self._digest(scope)))

    def is_from(self, scope: bytes, owner: Address) -> bool:
        """Return whether `owner` has signed this order."""
        try:
            return recover_address(self._digest(scope), self.signature) == owner
        except InvalidKey:
            return False

    def may_follow(self, present: bytes) -> bool:
        """Return whether a host applies this order after the encoded `present` one, which may be empty.

        An owner gives its order the number after the version on which it has decided. Any other order that
        has come first has at least that number too.
        """
        return not present or self.number > Update.decode(present).number

    def encode(self) -> bytes:
        """Return at most 150 bytes."""
        fields = msgspec.structs.astuple(self)
        return msgspec.msgpack.encode(fields if self.is_native else fields[:-1])

    @classmethod
    def decode(cls, data: bytes) -> Update:
        """Return the order in untrusted bytes, or raise `InvalidVersion`."""
        try:
            update = msgspec.msgpack.decode(data, type=cls)
        except (msgspec.DecodeError, RecursionError) as error:
            raise InvalidVersion(f"the update is malformed: {error}") from None
        if update.encode() != data:
            raise InvalidVersion("the update is not in its canonical form")
        return update

    def _digest(self, scope: bytes) -> Hash32:
        number, is_static = map(rlp.integer_to_bytes, (self.number, int(self.is_static)))
        fields = rlp.encode([scope, number, self.root, self.state or b"", is_static])
        tag = b"noria/service-update/1" if self.is_native else b"noria/app-update/1"
        return blake3(tag + fields)
