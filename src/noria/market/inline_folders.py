"""Send a small folder inside its call's order. An upload would take two round trips and a stored blob."""

from __future__ import annotations

from noria.market.messages import INLINE_FILES_BYTES_MAX, INLINE_MANIFEST_BYTES_MAX, InlineFolder
from noria.work.files.manifest import Folder, InvalidFolder
from noria.work.files.source import ChunkUnavailable, FolderSource
from noria.work.units.ids import blob_id


def fits_inline(folder: Folder) -> bool:
    """Return whether a folder is small enough for an order."""
    return len(folder.manifest) <= INLINE_MANIFEST_BYTES_MAX and folder.size <= INLINE_FILES_BYTES_MAX


def pack_inline(source: FolderSource) -> InlineFolder | None:
    """Read a small folder, or return None if it must be uploaded."""
    folder = source.folder
    if not fits_inline(folder):
        return None
    try:
        return InlineFolder(folder.manifest, b"".join(map(source.read, folder.chunks)))
    except ChunkUnavailable:
        # The miner may still have the chunk. If not, the upload reports the changed file.
        return None


def unpack_inline(files: InlineFolder, folder_id: bytes | None) -> FolderSource:
    """Return the untrusted files of a unit, or raise `InvalidFolder` unless they are its folder's."""
    folder = Folder.parse(files.manifest, bytes_max=INLINE_FILES_BYTES_MAX)
    if folder.id != folder_id:
        raise InvalidFolder("the manifest is not that of the unit's folder")
    if len(files.data) != sum(folder.chunks.values()):
        raise InvalidFolder("the data does not have the length of the manifest's chunks")
    chunks = {}
    start = 0
    for chunk, size in folder.chunks.items():
        chunks[chunk] = files.data[start : start + size]
        start += size
        if blob_id(chunks[chunk]) != chunk:
            raise InvalidFolder(f"the data of chunk {chunk.hex()[:16]} has another hash")
    return FolderSource(folder, {}, in_memory=chunks)
