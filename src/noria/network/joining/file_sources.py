"""Fetches network files, and keeps the newest one. Every function here blocks, for a limited time.

Servers are not trusted: a file counts only if the founders of the expected chain have signed it. A server can
still withhold a newer file, so `refresh_file` asks every place that it knows.
"""

from __future__ import annotations

import re
import ssl
import time
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from http.client import HTTPException
from pathlib import Path
from typing import Final
from urllib.parse import SplitResult, urljoin, urlsplit
from urllib.request import getproxies, proxy_bypass

from noria.network.joining.network_file import (
    FILE_BYTES_MAX,
    InvalidNetworkFile,
    NetworkFile,
    NetworkFileError,
    is_url,
    parse_network_file,
)
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.disk.file_lock import wait_for_lock
from noria.primitives.disk.files import write_atomically
from noria.primitives.hexes import format_data
from noria.primitives.http.post import HttpPoster, request_path
from noria.primitives.system.certificates import certificate_remedy
from noria.primitives.types import Hash32

FILE_NAME: Final = "network.json"
"""The name of a stored copy, and of a node's mirror below its RPC URL."""
FETCH_SECONDS: Final = 10.0
REDIRECTS_MAX: Final = 5
_REDIRECTS: Final = (301, 302, 303, 307, 308)
_HEADERS: Final = {"User-Agent": "noria", "Cache-Control": "no-cache"}
_ROOT: Final = re.compile(r"(?:0x)?([0-9a-fA-F]{64})")


class InvalidLocator(NetworkFileError):
    """A string is neither a usable URL nor a path."""


class FileUnavailable(NetworkFileError):
    """A URL or path did not deliver a network file, or the stored copy cannot be written."""


@dataclass(frozen=True, slots=True)
class Locator:
    """The URL or absolute path of a network file, and the genesis root that it must have, if known."""

    place: str
    root: Hash32 | None = None

    def __str__(self) -> str:
        return self.place if self.root is None else f"{self.place}#{format_data(self.root)}"


@dataclass(frozen=True, slots=True)
class RefreshResult:
    """The result of `refresh_file`.

    `file` is the newest known file, and `failures` says why some sources delivered none. `is_confirmed` is
    false if no source had the stored file or a newer one, so that the copy may be outdated.
    """

    file: NetworkFile
    failures: tuple[str, ...]
    is_confirmed: bool


def parse_locator(text: str) -> Locator:
    """Read ``URL#ROOT`` or ``PATH#ROOT``, or raise `InvalidLocator`. Only plain HTTP needs the root."""
    place, mark, fragment = text.rpartition("#")
    found = _ROOT.fullmatch(fragment) if mark else None
    root = Hash32(bytes.fromhex(found[1])) if found else None
    if found is None:
        place = text
    try:
        if mark and root is None and not Path(text).is_file():
            raise InvalidLocator(
                f"{fragment[:80]!a} is not a genesis root of 64 hexadecimal digits: copy the whole address"
            )
        if "://" not in place and place.isprintable() and place:
            return Locator(str(Path(place).expanduser().absolute()), root)
    except (OSError, RuntimeError) as error:
        raise InvalidLocator(f"{text[:80]!a} is not a usable path or URL: check it") from error
    if not is_url(place):
        # The message omits the URL, which may contain a password.
        raise InvalidLocator(
            "a network file needs a path, or a URL like https://example.org/network.json#ROOT"
        )
    if root is None and place.startswith("http://"):
        raise InvalidLocator(f"anybody on the way could replace {place}: append #GENESIS_ROOT, or use HTTPS")
    return Locator(place, root)


def load_file(locator: Locator, timeout_seconds: float = FETCH_SECONDS) -> NetworkFile:
    """Fetch and verify one file, or raise a `NetworkFileError` that names the place."""
    deadline = time.monotonic() + timeout_seconds
    return _verified(locator, _start_reading(locator.place, deadline), deadline)


def read_stored(path: Path, root: bytes | None = None) -> NetworkFile | None:
    """Return a stored copy, or None if it is missing or damaged. Raise any other `NetworkFileError`."""
    try:
        return parse_network_file(read_bounded(path), root)
    except (FileUnavailable, InvalidNetworkFile):
        return None


def store_newest(path: Path, file: NetworkFile) -> NetworkFile:
    """Store a verified file unless the copy at `path` has at least its serial. Return the one that stays."""
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        # Without the lock, a slower process could replace a newer file with an older one.
        with path.with_name(f"{path.name}.lock").open("a") as lock:
            if not wait_for_lock(lock, FETCH_SECONDS):
                raise FileUnavailable(f"another process keeps {path} locked: try again")
            stored = read_stored(path, file.genesis_root)
            if stored is not None and stored.serial >= file.serial:
                return stored
            write_atomically(path, file.data, sync="folder")
    except OSError as error:
        raise FileUnavailable(f"cannot write {path} ({error.strerror}): check the disk") from error
    return file


def refresh_file(locator: Locator, path: Path, timeout_seconds: float = FETCH_SECONDS) -> RefreshResult:
    """Ask the locator's place and all places that the stored copy lists, and keep the newest file at `path`.

    A locator without a root gets the stored copy's, so the first use pins the chain.

    Raises
    ------
    NetworkFileError
        If there is no stored copy and the locator's place fails, or if the copy belongs to another chain.
    """
    stored = read_stored(path, locator.root)
    known = stored or store_newest(path, load_file(locator, timeout_seconds))
    places = [place for place in source_urls(known) if place != locator.place]
    if stored is not None:
        places.insert(0, locator.place)
    files, failures = load_files(places, known.genesis_root, timeout_seconds)
    newest = max([known, *files], key=lambda file: file.serial)
    if newest is not known:
        try:
            newest = store_newest(path, newest)
        except FileUnavailable as error:
            failures.append(str(error))
    is_confirmed = stored is None or any(file.serial >= known.serial for file in files)
    return RefreshResult(newest, tuple(failures), is_confirmed)


def source_urls(file: NetworkFile) -> tuple[str, ...]:
    """Return a file's URLs, and those of the mirrors that its RPC nodes serve."""
    mirrors = (f"{url.partition('?')[0].rstrip('/')}/{FILE_NAME}" for url in file.rpc_urls)
    return tuple(dict.fromkeys((*file.urls, *mirrors)))


def load_files(
    places: Sequence[str], root: Hash32, timeout_seconds: float = FETCH_SECONDS
) -> tuple[list[NetworkFile], list[str]]:
    """Ask several places at once. Return their valid files, and the reasons why the others failed."""
    deadline = time.monotonic() + timeout_seconds
    readings = {place: _start_reading(place, deadline) for place in places}
    files = []
    failures = []
    for place, reading in readings.items():
        try:
            files.append(_verified(Locator(place, root), reading, deadline))
        except NetworkFileError as error:
            failures.append(str(error))
    return files, failures


def read_bounded(path: Path, remedy: str = "check the path") -> bytes:
    """Read a file up to one byte beyond the limit, or raise `FileUnavailable`."""
    try:
        if not path.is_file():
            raise FileUnavailable(f"there is no such file: {remedy}")
        with path.open("rb") as file:
            return file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise FileUnavailable(f"it cannot be read ({error.strerror}): check the path") from error


def _start_reading(place: str, deadline: float) -> Future[bytes]:
    """Read in a thread, because no timeout covers the resolution of a name."""
    if is_url(place):
        read = partial(_download, place, deadline)
    else:
        read = partial(read_bounded, Path(place), "check the path, or begin a URL with https://")
    return call_in_daemon(read, "network-file")


def _verified(locator: Locator, reading: Future[bytes], deadline: float) -> NetworkFile:
    try:
        return parse_network_file(reading.result(max(deadline - time.monotonic(), 0)), locator.root)
    except NetworkFileError as error:
        raise type(error)(f"{locator.place}: {error}") from error
    except (OSError, HTTPException, ValueError) as error:
        raise FileUnavailable(f"{locator.place}: {_connection_problem(error)}") from error


def _download(url: str, deadline: float) -> bytes:
    for _ in range(REDIRECTS_MAX + 1):
        parts = urlsplit(url)
        proxy = _proxy_for(parts)
        try:
            with closing(HttpPoster(parts, _HEADERS, proxy)) as server:
                response, body = server.get(request_path(parts), deadline, FILE_BYTES_MAX)
        except (OSError, HTTPException) as error:
            if proxy is None:
                raise
            raise FileUnavailable(f"through HTTPS_PROXY, {_connection_problem(error)}") from error
        if response.status == 200:
            if response.length and len(body) <= FILE_BYTES_MAX:
                raise FileUnavailable("the answer was cut short: try again")
            return body
        if response.status not in _REDIRECTS:
            raise FileUnavailable(f"the server answered with HTTP status {response.status}: check the URL")
        url = urljoin(url, response.headers.get("Location", ""))
        # A redirect must not give up HTTPS, which may be all that vouches for the first file.
        if urlsplit(url).scheme not in ("https", parts.scheme):
            raise FileUnavailable("the server redirects to a less secure place: tell the founders")
    raise FileUnavailable(f"the server redirects more than {REDIRECTS_MAX} times: check the URL")


def _proxy_for(url: SplitResult) -> SplitResult | None:
    """Return the proxy that ``HTTPS_PROXY`` and ``NO_PROXY`` select for a URL."""
    setting = getproxies().get("https")
    if url.scheme != "https" or not setting or proxy_bypass(url.netloc):
        return None
    with suppress(ValueError):
        proxy = urlsplit(setting if "://" in setting else f"http://{setting}")
        if proxy.scheme == "http" and proxy.hostname and proxy.port != 0:
            return proxy
    # The message omits the setting, which may contain a password.
    raise FileUnavailable("HTTPS_PROXY must look like http://HOST:PORT: correct it, or set NO_PROXY")


def _connection_problem(error: Exception) -> str:
    """Describe a failure without repeating anything that the server has sent."""
    if isinstance(error, TimeoutError):
        return "no complete answer arrived in time: check the URL and this machine's network"
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its TLS certificate is not trusted ({error.verify_message}): {certificate_remedy(error)}"
    if str(error).startswith("Tunnel connection failed"):
        return "the proxy refuses the connection: check its address and password"
    reason = getattr(error, "strerror", None) or "the answer is not valid HTTP"
    return f"{reason}: check the URL and this machine's network"
