"""A backup: a tar file with an application's files at one head. Reading it extracts nothing.

::

    proof/head                   the head with its members' signatures
    proof/terms                  the lease's price, use and miners. Releases up to 0.5.0 saved none.
    proof/signature              the owner's, given after it has checked those members against the chain
    proof/version, proof/state   the manifests that the head names
    version/…, state/…           their files
"""

from __future__ import annotations

import io
import tarfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from noria.bindings.typed_data import signer_of
from noria.hosting.client.commands import obeying
from noria.hosting.heads import Certificate
from noria.hosting.hub.views import App
from noria.hosting.state import STATE_BYTES_MAX
from noria.hosting.version import OWNER, VERSION_BYTES_MAX, Update
from noria.primitives.disk.files import atomic_file
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32, Signature
from noria.work.files.manifest import FILES_MAX, MANIFEST_BYTES_MAX, Folder
from noria.work.units.ids import BlobId, blob_id

_BYTES_MAX: Final = VERSION_BYTES_MAX + STATE_BYTES_MAX + 3 * MANIFEST_BYTES_MAX


class InvalidBackup(Error, ValueError):
    """A file is not an unchanged backup by this account."""


class LeaseTerms(msgspec.Struct, frozen=True):
    """The terms that the chain holds for an application, with the meanings that they have in `App`."""

    price: int
    use: int
    allowed: tuple[Address, ...]

    @classmethod
    def of(cls, app: App) -> LeaseTerms:
        """Return the terms of an open or a closed application."""
        return cls(app.price, app.use, tuple(app.allowed))


@dataclass(frozen=True, slots=True)
class Backup:
    """A checked head, the two folders that it names, their chunks, and the lease's terms."""

    certificate: Certificate
    version: Folder
    state: Folder
    chunks: Mapping[BlobId, bytes]
    terms: LeaseTerms | None = None

    @property
    def update(self) -> Update:
        """The order that had installed the version. It tells the kind."""
        return Update.decode(self.certificate.head.roots.update)

    def version_obeying(self, key: PrivateKey) -> tuple[Folder, Mapping[BlobId, bytes]]:
        """Return the version and all chunks, for the application with this `command_key`."""
        if not any(entry.path == OWNER for entry in self.version.entries):
            return self.version, self.chunks
        return obeying(key, self.version, self.chunks)

    def save(self, path: Path, owner: PrivateKey) -> None:
        """Write a file that only this user can read, or raise `OSError`."""
        with (
            atomic_file(path, sync="folder", mode=0o600, shared=True) as file,
            tarfile.open(fileobj=file, mode="w") as archive,
        ):

            def add(name: str, data: bytes) -> None:
                member = tarfile.TarInfo(name)
                member.size = len(data)
                member.mode = 0o600
                member.mtime = self.certificate.head.time
                if name.endswith("/"):
                    member.type = tarfile.DIRTYPE
                    member.mode = 0o700
                archive.addfile(member, io.BytesIO(data))

            add("proof/head", head := self.certificate.encode())
            terms = msgspec.json.encode(self.terms) if self.terms else b""
            if terms:
                add("proof/terms", terms)
            add("proof/signature", owner.sign(_digest(head, terms)))
            for part, folder in (("version", self.version), ("state", self.state)):
                add(f"proof/{part}", folder.manifest)
                for entry in folder.entries:
                    add(f"{part}/{entry.path}", b"".join(self.chunks[chunk] for chunk in entry.chunks))

    @classmethod
    def load(cls, path: Path, owner: Address) -> Backup:
        """Read an untrusted file, or raise `InvalidBackup`."""
        try:
            return cls._check(_read_files(path), owner)
        except KeyError as error:
            problem = f"it lacks {error}"
        except (ValueError, tarfile.TarError, RecursionError, OverflowError) as error:
            problem = str(error)
        raise InvalidBackup(f"{path} is not an unchanged file from `noria app backup`: {problem:.300}")

    @classmethod
    def _check(cls, files: dict[str, bytes], owner: Address) -> Backup:
        head = files.pop("proof/head")
        terms = files.pop("proof/terms", b"")
        if signer_of(_digest(head, terms), Signature(files.pop("proof/signature"))) != owner:
            raise ValueError("its head was altered, its terms were, or another account saved it")
        certificate = msgspec.msgpack.decode(head, type=Certificate)
        roots = certificate.head.roots
        folders = []
        chunks = dict[BlobId, bytes]()
        for part, root in (("version", roots.version), ("state", roots.state)):
            if blob_id(manifest := files.pop(f"proof/{part}")) != root:
                raise ValueError(f"its {part} differs from its head")
            folders.append(folder := Folder.parse(manifest))
            for entry in folder.entries:
                data = files.pop(name := f"{part}/{entry.path}")
                size = folder.chunk_bytes
                pieces = [data[at : at + size] for at in range(0, len(data), size)]
                if tuple(map(blob_id, pieces)) != entry.chunks:
                    raise ValueError(f"{name!r} differs from its head")
                chunks.update(zip(entry.chunks, pieces, strict=True))
        if files:
            raise ValueError(f"its head does not name {min(files)!r}")
        lease = msgspec.json.decode(terms, type=LeaseTerms) if terms else None
        return cls(certificate, folders[0], folders[1], chunks, lease)


def is_backup(path: Path) -> bool:
    """Return whether a regular file begins like a backup, whatever its name."""
    start = b"proof/head\0"
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(len(start)) == start
    return False


def _read_files(path: Path) -> dict[str, bytes]:
    files = dict[str, bytes]()
    total = 0
    with tarfile.open(path, "r:") as archive:
        for member in archive:
            name = f"{member.name}/" if member.isdir() else member.name
            total = total + member.size
            if ".." in name.split("/") or name in files or not (member.isfile() or member.isdir()):
                raise ValueError(f"{name!r} has '..' in its path, appears twice, or is a link or a device")
            if member.size < 0 or total > _BYTES_MAX or len(files) > 2 * FILES_MAX + 5:
                raise ValueError("it is too large")
            files[name] = content.read() if (content := archive.extractfile(member)) else b""
    return files


def _digest(head: bytes, terms: bytes) -> Hash32:
    if terms:
        return blake3(b"noria/app-backup/2" + blake3(terms) + head)
    return blake3(b"noria/app-backup/1" + head)
