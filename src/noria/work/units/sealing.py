"""The requester's side of a confidential job: seal inputs, open results and check who signed them.

::

    key = JobKey.generate()
    parts = key.seal_unit([function, arguments], fuel_limit)
    ...  # an enclave that has received key.wrap(...) runs the joined parts
    output = key.unseal_output(unit_id, sealed_output)

``docs/protocol/enclave-formats.md`` specifies the bytes.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, Self

from noria import _core
from noria._core import SealBroken, rounded_fuel, sealed_part_bytes
from noria.primitives.types import Address, Hash32
from noria.work.files.manifest import Folder
from noria.work.files.source import FolderSource

__all__ = [
    "JobKey",
    "SealBroken",
    "rounded_fuel",
    "run_digest",
    "run_signer",
    "sealed_folder_bytes",
    "sealed_part_bytes",
]

KEY_BYTES: Final = 32
WRAPPED_KEY_BYTES: Final = 80
CLOSING_PART_BYTES: Final = 36
DATA_BYTES_MAX: Final = 62 << 20
"""The most data in a part or an output. Sealed, it still fits in a blob."""
SEALED_FOLDER_BYTES_MAX: Final = 60 << 20
"""The most bytes in the files of a sealed folder. The rest of its part is for the manifest."""


@dataclass(frozen=True, slots=True)
class JobKey:
    """The secret of one confidential job. Whoever has it can read all the job's inputs and results."""

    secret: bytes = field(repr=False)

    def __post_init__(self) -> None:
        if len(self.secret) != KEY_BYTES:
            raise ValueError(f"a job key has {KEY_BYTES} bytes, not {len(self.secret)}")

    @classmethod
    def generate(cls) -> Self:
        """Create a random key."""
        return cls(os.urandom(KEY_BYTES))

    def wrap(self, seal_key: bytes, *, genesis_root: bytes, job: int, signer: bytes, program: bytes) -> bytes:
        """Encrypt the key for an enclave. A verified quote must name `seal_key` and `signer`.

        An enclave that has wiped the key does not accept the same bytes again, so wrap it for each delivery.

        Raises
        ------
        SealBroken
            If the seal key is unusable.
        """
        return _core.wrap_job_key(self.secret, seal_key, genesis_root, job, signer, program)

    def seal_part(self, data: bytes, preceding: Sequence[bytes] = ()) -> bytes:
        """Seal the part that follows the sealed parts `preceding`. Units can share only their first parts.

        Raises
        ------
        ValueError
            If `data` exceeds `DATA_BYTES_MAX`.
        """
        return _core.seal_part(self.secret, data, preceding)

    def seal_folder(self, source: FolderSource) -> bytes:
        """Seal a folder as the first part of units. Their output then includes the changed files.

        Raises
        ------
        ValueError
            If the folder is too large.
        ChunkUnavailable
            If a file has changed or cannot be read.
        """
        folder = source.folder
        sealed_folder_bytes(folder)
        data = b"".join((len(folder.manifest).to_bytes(4), folder.manifest, *map(source.read, folder.chunks)))
        return _core.seal_part(self.secret, data, (), is_folder=True)

    def closing_part(self, preceding: Sequence[bytes], fuel_limit: int) -> bytes:
        """Return the last part of a unit, which authenticates its sealed parts and its fuel limit."""
        return _core.closing_part(self.secret, preceding, fuel_limit)

    def seal_unit(self, parts: Sequence[bytes], fuel_limit: int) -> list[bytes]:
        """Seal the parts of an input, at most 15, and add the closing part."""
        sealed: list[bytes] = []
        for part in parts:
            sealed.append(self.seal_part(part, sealed))
        return [*sealed, self.closing_part(sealed, fuel_limit)]

    def unseal_output(self, unit_id: bytes, sealed: bytes) -> bytes:
        """Open a unit's output, whatever its status, or raise `SealBroken`."""
        return _core.unseal(self.secret, unit_id, sealed, is_log=False)

    def unseal_log(self, unit_id: bytes, sealed: bytes) -> bytes:
        """Open a unit's log, or raise `SealBroken`. No signature covers a log, so this is its only check."""
        return _core.unseal(self.secret, unit_id, sealed, is_log=True)


def sealed_folder_bytes(folder: Folder) -> int:
    """Return the size of a folder's sealed part, or raise `ValueError` if the folder is too large."""
    if folder.size > SEALED_FOLDER_BYTES_MAX:
        raise ValueError(
            f"a sealed folder has at most {SEALED_FOLDER_BYTES_MAX >> 20} MiB, not {folder.size:,} bytes; "
            "compress its files or leave some out"
        )
    return sealed_part_bytes(4 + len(folder.manifest) + sum(folder.chunks.values()))


def run_digest(genesis_root: bytes, unit_id: bytes, output_id: bytes, status: int, fuel: int) -> Hash32:
    """Return the digest that an enclave signs for a result. The ids are those of the sealed bytes."""
    return Hash32(_core.run_digest(genesis_root, unit_id, output_id, status, fuel))


def run_signer(
    genesis_root: bytes, unit_id: bytes, output_id: bytes, status: int, fuel: int, signature: bytes
) -> Address | None:
    """Return the signer of a result, or None for a malformed signature.

    A changed result gives an unrelated address, so the caller must compare it with the expected enclaves.
    """
    digest = run_digest(genesis_root, unit_id, output_id, status, fuel)
    try:
        return Address(_core.recover_address(digest, signature))
    except _core.InvalidKey:
        return None
