"""Download a built-in model from its maker's Hugging Face repository."""

from __future__ import annotations

import copy
import os
import re
import ssl
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from typing import Any, Final
from urllib.error import HTTPError
from urllib.parse import urlsplit

from noria.inference.models.errors import DownloadFailed, HubUnreachable, shown
from noria.inference.models.machine import megabytes, require_disk, writing
from noria.network.config import FLOOR_BYTES_PER_SECOND
from noria.network.pacing import RateCaption
from noria.primitives.disk.files import sha256_of
from noria.primitives.http.retry_after import retry_after_seconds
from noria.primitives.system.certificates import certificate_remedy, tls_context
from noria.work.folders import cache_folder
from noria.work.runtimes.progress import Progress

HUB_VARIABLE: Final = "HF_ENDPOINT"
HUB: Final = "https://huggingface.co"
SILENCE_VARIABLE: Final = "HF_HUB_DOWNLOAD_TIMEOUT"
SILENCE_SECONDS: Final = 30
TRICKLE_SECONDS: Final = 300
"""How far a download may fall behind the transport's floor. It outlasts a passing congestion."""
RESUME_BYTES_MIN: Final = 1 << 20
"""A broken connection is retried if it has brought this many new bytes, which bounds the attempts."""
TOKEN_VARIABLE: Final = "HF_TOKEN"
PAUSES_MAX: Final = 5
PAUSE_SECONDS_MAX: Final = 310
"""The hub counts requests in periods of five minutes."""
_REMEDIES: Final[dict[int, str]] = {
    HTTPStatus.UNAUTHORIZED: f"check {TOKEN_VARIABLE}",
    HTTPStatus.FORBIDDEN: f"check {TOKEN_VARIABLE} and {HUB_VARIABLE}",
    HTTPStatus.TOO_MANY_REQUESTS: f"wait until the hub's rate limit ends or set {TOKEN_VARIABLE},",
}


@dataclass(frozen=True, slots=True)
class PinnedFile:
    """A file in a repository."""

    name: str
    size_bytes: int
    sha256: str


@dataclass(frozen=True, slots=True)
class BuiltIn:
    """A published model, with its size after the conversion and the memory that the conversion needs.

    `revision` should be a commit, because a branch moves whenever the maker edits a file.
    """

    repository: str
    licence: str
    installed_bytes: int
    memory_bytes: int
    files: tuple[PinnedFile, ...]
    revision: str = "main"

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
            require_disk(model.folder, sum(file.size_bytes for file in missing) + 2 * model.installed_bytes)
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
    caption = RateCaption(f"downloading {model.repository} ({megabytes(total)}, {model.licence})")
    if progress:
        progress(caption.text, earlier / total)
    with path.open("ab") as output:
        start = output.tell() if output.tell() < file.size_bytes else 0
        for offset, piece in _resumed_pieces(model, file, start, progress):
            if offset == 0:
                output.truncate(0)
            output.write(piece)
            caption.update(earlier + offset, total)
            if progress:
                progress(caption.text, (earlier + offset) / total)
    if not _matches(path, file):
        path.unlink()
        raise DownloadFailed(
            f"{file.name} of {model.repository} does not have its pinned SHA-256 hash; try again, "
            f"and check {HUB_VARIABLE} if you use a mirror"
        )


def _resumed_pieces(
    model: BuiltIn, file: PinnedFile, start: int, progress: Progress | None
) -> Iterator[tuple[int, bytes]]:
    """Yield what `_pieces` yields, over further connections for as long as each brings new bytes."""
    while True:
        end = start
        try:
            for offset, piece in _pieces(model, file, start, progress):
                yield offset, piece
                end = offset + len(piece)
            return
        except HubUnreachable:
            if end < start + RESUME_BYTES_MIN:
                raise
        start = end


def _pieces(
    model: BuiltIn, file: PinnedFile, offset: int, progress: Progress | None
) -> Iterator[tuple[int, bytes]]:
    """Yield offsets and data from `offset` on, or from the start if the server ignores ranges."""
    hub = (os.environ.get(HUB_VARIABLE) or HUB).rstrip("/")
    headers = {"User-Agent": "noria"} | ({"Range": f"bytes={offset}-"} if offset else {})
    try:
        url = f"{hub}/{model.repository}/resolve/{model.revision}/{file.name}"
        with _open(urllib.request.Request(url, None, headers), progress) as response:
            if response.status != HTTPStatus.PARTIAL_CONTENT:
                offset = 0
            ends = time.monotonic() + TRICKLE_SECONDS
            while offset < file.size_bytes and (
                piece := response.read1(min(1 << 20, file.size_bytes - offset))
            ):
                yield offset, piece
                offset += len(piece)
                ends = min(ends + len(piece) / FLOOR_BYTES_PER_SECOND, time.monotonic() + TRICKLE_SECONDS)
                if time.monotonic() > ends:
                    raise TimeoutError(f"it came at less than {FLOOR_BYTES_PER_SECOND >> 10} KiB/s")
            if offset < file.size_bytes and response.length != 0:
                raise ConnectionError("the connection broke")
    except (OSError, HTTPException, ValueError) as error:
        reason = getattr(error, "reason", error)
        remedy = f"check the network and {HUB_VARIABLE}"
        if isinstance(reason, ssl.SSLCertVerificationError):
            remedy = certificate_remedy(reason)
        if isinstance(error, HTTPError):
            error.close()
            reason, remedy = f"HTTP status {error.code}", _REMEDIES.get(error.code, remedy)
        raise HubUnreachable(
            f"cannot download {file.name} of {model.repository}: {shown(reason)}; {remedy} "
            "and try again, or download the model elsewhere and run `noria model import`"
        ) from error


def _open(request: urllib.request.Request, progress: Progress | None) -> HTTPResponse:
    """Send a request with the user's token, and wait out a rate limit."""
    if token := os.environ.get(TOKEN_VARIABLE, "").strip():
        if not re.fullmatch(r"[!-~]+", token):  # The library's own error would quote the token.
            raise DownloadFailed(f"{TOKEN_VARIABLE} has spaces or unusual characters; copy the token again")
        request.add_unredirected_header("Authorization", f"Bearer {token}")
    silence_seconds = float(os.environ.get(SILENCE_VARIABLE) or SILENCE_SECONDS)
    opener = urllib.request.build_opener(_Redirects, urllib.request.HTTPSHandler(context=tls_context()))
    pauses = 0
    while True:
        try:
            # A request counts its redirects, so each attempt needs a new one.
            response: HTTPResponse = opener.open(copy.copy(request), timeout=silence_seconds)
            return response
        except HTTPError as error:
            # The hub states the seconds until its next period as in ``RateLimit: "resolvers";r=0;t=55``.
            reset = re.search(r";\s*t=(\d+)", error.headers["RateLimit"] or "")
            pause = retry_after_seconds(reset[1] if reset else error.headers["Retry-After"], 2**pauses)
            is_limited = error.code == HTTPStatus.TOO_MANY_REQUESTS
            if not is_limited or pauses == PAUSES_MAX or pause > PAUSE_SECONDS_MAX:
                raise
            error.close()
        if progress:
            progress(f"waiting {pause:.0f} s for the hub's rate limit", -1.0)
        time.sleep(pause)
        pauses += 1


class _Redirects(urllib.request.HTTPRedirectHandler):
    """A redirect handler that keeps the token within the hub. Another host, port or scheme never gets it."""

    def redirect_request(self, req: urllib.request.Request, *details: Any) -> urllib.request.Request | None:
        following = super().redirect_request(req, *details)
        token = req.get_header("Authorization")
        if following and token and urlsplit(following.full_url)[:2] == urlsplit(req.full_url)[:2]:
            following.add_unredirected_header("Authorization", token)
        return following


def _matches(path: Path, file: PinnedFile) -> bool:
    return path.is_file() and path.stat().st_size == file.size_bytes and sha256_of(path) == file.sha256
