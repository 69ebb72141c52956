"""Download a built-in model from its maker's Hugging Face repository."""

from __future__ import annotations

import hashlib
import os
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPException
from pathlib import Path
from typing import Final
from urllib.error import HTTPError

from noria.work.folders import cache_folder
from noria.work.models.errors import DownloadFailed, HubUnreachable, shown
from noria.work.models.machine import megabytes, require_disk, writing
from noria.work.runtimes.progress import Progress

HUB_VARIABLE: Final = "HF_ENDPOINT"
HUB: Final = "https://huggingface.co"
SILENCE_VARIABLE: Final = "HF_HUB_DOWNLOAD_TIMEOUT"
SILENCE_SECONDS: Final = 30
LIMIT_SECONDS: Final = 3000
"""The time for one file. The next attempt continues where this one ended."""


@dataclass(frozen=True, slots=True)
class PinnedFile:
    """A file in a repository."""

    name: str
    size_bytes: int
    sha256: str


@dataclass(frozen=True, slots=True)
class BuiltIn:
    """A published model, with its size after the conversion and the memory that the conversion needs."""

    repository: str
    licence: str
    installed_bytes: int
    memory_bytes: int
    files: tuple[PinnedFile, ...]

    @property
    def folder(self) -> Path:
        """The folder of the downloaded files."""
        return cache_folder() / "downloads" / self.repository


def download(model: BuiltIn, progress: Progress | None = None) -> Path:
    """Fetch the files that the cache lacks, verify all of them, and return their folder.

    Raises
    ------
    DownloadFailed, ModelTooLarge, StoreUnusable
        If a file is unavailable or differs from its pinned hash, or the cache cannot hold it.
    """
    with writing(model.folder, progress):
        missing = [file for file in model.files if not _matches(model.folder / file.name, file)]
        if missing:
            require_disk(model.folder, sum(file.size_bytes for file in missing) + model.installed_bytes)
        for file in missing:
            _download_file(model, file, progress)
    return model.folder


def discard(model: BuiltIn, progress: Progress | None = None) -> None:
    """Delete the downloaded files."""
    with writing(model.folder, progress):
        for file in model.files:
            (model.folder / file.name).unlink(missing_ok=True)


def _download_file(model: BuiltIn, file: PinnedFile, progress: Progress | None) -> None:
    path = model.folder / file.name
    total = sum(each.size_bytes for each in model.files)
    earlier = sum(each.size_bytes for each in model.files[: model.files.index(file)])
    stage = f"downloading {model.repository} ({megabytes(total)}, {model.licence})"
    if progress:
        progress(stage, earlier / total)
    with path.open("ab") as output:
        for offset, piece in _pieces(model, file, output.tell() if output.tell() < file.size_bytes else 0):
            if offset == 0:
                output.truncate(0)
            output.write(piece)
            if progress:
                progress(stage, (earlier + offset) / total)
    if not _matches(path, file):
        path.unlink()
        raise DownloadFailed(
            f"{file.name} of {model.repository} does not have its pinned SHA-256 hash; try again, "
            "and update Noria if the maker has changed the file"
        )


def _pieces(model: BuiltIn, file: PinnedFile, offset: int) -> Iterator[tuple[int, bytes]]:
    """Yield offsets and data from `offset` on, or from the start if the server ignores ranges."""
    hub = (os.environ.get(HUB_VARIABLE) or HUB).rstrip("/")
    headers = {"User-Agent": "noria"} | ({"Range": f"bytes={offset}-"} if offset else {})
    ends = time.monotonic() + LIMIT_SECONDS
    try:
        request = urllib.request.Request(f"{hub}/{model.repository}/resolve/main/{file.name}", None, headers)
        silence_seconds = float(os.environ.get(SILENCE_VARIABLE) or SILENCE_SECONDS)
        with urllib.request.urlopen(request, timeout=silence_seconds) as response:
            if response.status != HTTPStatus.PARTIAL_CONTENT:
                offset = 0
            while offset < file.size_bytes and (
                piece := response.read1(min(1 << 20, file.size_bytes - offset))
            ):
                yield offset, piece
                offset += len(piece)
                if time.monotonic() > ends:
                    raise TimeoutError(f"it took more than {LIMIT_SECONDS // 60} minutes")
            if offset < file.size_bytes and response.length != 0:
                raise ConnectionError("the connection broke")
    except (OSError, HTTPException, ValueError) as error:
        reason = getattr(error, "reason", error)
        if isinstance(error, HTTPError):
            error.close()
            reason = f"HTTP status {error.code}"
        raise HubUnreachable(
            f"cannot download {file.name} of {model.repository}: {shown(reason)}; check the network and "
            f"{HUB_VARIABLE} and try again, or download the model elsewhere and run `noria model import`"
        ) from error


def _matches(path: Path, file: PinnedFile) -> bool:
    if not path.is_file() or path.stat().st_size != file.size_bytes:
        return False
    with path.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest() == file.sha256
