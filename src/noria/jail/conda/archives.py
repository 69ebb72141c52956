"""Download a lock's archives and wheels into the packages' cache. Nothing here looks into one."""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import ssl
import sys
import threading
import urllib.request
from collections.abc import Callable, Mapping
from concurrent.futures import wait
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO, Final
from urllib.error import HTTPError
from urllib.parse import unquote, urljoin, urlsplit

from noria._core import MachineFailure
from noria.jail.conda.locks import ANY_LINE, CondaArchive, channels_of
from noria.jail.conda.supplier import ArchiveSupplier
from noria.jail.interpreter import describe
from noria.jail.packages.cache import WheelCache
from noria.jail.packages.index import PackageIndex
from noria.jail.packages.installer import checker
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.http.retry_after import retry_after_seconds
from noria.primitives.system.certificates import certificate_remedy, tls_context
from noria.work.distributions import normalised

ARCHIVE_BYTES_MAX: Final = 8 << 30
SILENCE_SECONDS: Final = 60
CHECK_SECONDS: Final = 0.1
PIECE_BYTES: Final = 1 << 20
ATTEMPTS: Final = 3
"""One broken connection among hundreds must not fail an installation."""
PAUSE_SECONDS_MAX: Final = 60
"""The longest ``Retry-After`` that is obeyed in full, because a call waits meanwhile."""
LISTING_BYTES: Final = 1 << 16
"""How much of a channel's listing is read. Its short section ``info`` precedes the packages."""
_BASE_URL: Final = re.compile(rb'"info"\s*:\s*\{[^{}]*"base_url"\s*:\s*("[^"]*")')
_PASSING_STATUSES: Final = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)


def not_allowed(channel: str) -> str:
    """Return why a machine refuses a channel, with the remedy."""
    return f"this machine installs nothing from the channel {channel}: its owner can add it to --native-conda"


@dataclass(frozen=True, slots=True, repr=False)
class ChannelServers:
    """The `ArchiveSupplier` that asks the servers of `channels`, and the index. No message has a URL."""

    channels: Mapping[str, str]

    def fetch_archive(self, stop: threading.Event, line: str, file: Path, check: Callable[[], None]) -> None:
        """Download an archive in another thread, because no timeout covers the resolution of a name."""
        archive = CondaArchive.of(line)
        if archive.is_wheel:
            fetch_wheel(archive, file, check)
            return
        url = f"{self.channels[archive.channel]}/{archive.subdir}/{archive.file}"
        abandoned = threading.Event()
        download = call_in_daemon(lambda: _download(url, file, abandoned), "noria-conda")
        try:
            while not wait([download], CHECK_SECONDS).done:
                check()
        finally:
            abandoned.set()
        if problem := download.result():
            raise MachineFailure(f"{archive.file} cannot be downloaded from {archive.channel}: {problem}")


def cached_archive(
    packages: WheelCache,
    supplier: ArchiveSupplier,
    line: str,
    stop: threading.Event,
    check: Callable[[], None],
    held: ExitStack,
) -> Path:
    """Hold the file of a lock's line, which has its hash. Raise `MachineFailure` or `OSError`."""
    archive = CondaArchive.of(line)
    # With only the hash as its key, a lock could name an allowed channel for the file of another.
    folder = packages.wheel(["conda archive", line], held)
    if not folder.exists():
        with packages.claim(folder, check) as (staging, claimed):
            if claimed:
                file = staging / "archive" / archive.file
                file.parent.mkdir()
                supplier.fetch_archive(stop, line, file, packages.watch(staging, archive.file, check))
                _check_hash(file, archive, check)
                file.chmod(0o644)
                packages.add(file.parent, folder, archive.file, check)
    os.utime(folder)
    return folder / archive.file


def open_archive(
    packages: WheelCache, channels: Mapping[str, str], line: str, stop: threading.Event
) -> BinaryIO:
    """Open the archive of an untrusted line for another machine.

    Raises
    ------
    MachineFailure, OSError
        If the line is invalid or names none of `channels`, or the archive does not come or does not fit.
    CancelledError
        After `stop` is set.
    """
    if not re.fullmatch(ANY_LINE, line):
        raise MachineFailure(f"{line!r:.100} is not a line of a conda lock")
    if refused := channels_of([line]) - channels.keys():
        raise MachineFailure(not_allowed(min(refused)))
    with ExitStack() as held:
        return cached_archive(packages, ChannelServers(channels), line, stop, checker(stop), held).open("rb")


def _check_hash(file: Path, archive: CondaArchive, check: Callable[[], None]) -> None:
    digest = hashlib.sha256()
    with file.open("rb") as stream:
        while piece := stream.read(PIECE_BYTES):
            check()
            digest.update(piece)
    if digest.hexdigest() != archive.sha256:
        raise MachineFailure(
            f"{archive.file} from {archive.channel or 'the index'} does not have the SHA-256 hash of the "
            "lock: make the lock again, or ask the machine's owner to check that server"
        )


def _download(url: str, file: Path, abandoned: threading.Event) -> str:
    """Return why a URL's content has not come, or nothing. A library's own words could quote the URL."""
    pause = 0.0
    for attempt in range(1, ATTEMPTS + 1):
        if abandoned.wait(pause):
            break
        pause = attempt
        try:
            return _copy(url, file, abandoned)
        except HTTPError as error:
            error.close()
            if error.code < 500 and error.code not in _PASSING_STATUSES:
                return f"HTTP status {error.code}; check the lock, and the channel's URL on the machine"
            problem = f"HTTP status {error.code}; its server is busy or broken, so try again later"
            pause = min(retry_after_seconds(error.headers["Retry-After"], pause), PAUSE_SECONDS_MAX)
        except (OSError, HTTPException, ValueError) as error:
            reason = getattr(error, "reason", error)
            if isinstance(reason, ssl.SSLCertVerificationError):
                return f"its certificate is not trusted; {certificate_remedy(reason)}"
            words = getattr(reason, "strerror", None) or type(reason).__name__
            problem = f"{words}; check the machine's network and disk, and the channel's URL there"
    return "it was stopped" if abandoned.is_set() else problem


def _copy(url: str, file: Path, abandoned: threading.Event) -> str:
    with _open_archive(url) as response, file.open("wb") as output:
        while not abandoned.is_set() and (piece := response.read1(PIECE_BYTES)):
            if output.tell() + len(piece) > ARCHIVE_BYTES_MAX:
                return f"it has more than {ARCHIVE_BYTES_MAX >> 30} GiB"
            output.write(piece)
        if response.length:
            raise ConnectionError(0, "the connection broke")
    return ""


def _open_archive(url: str) -> HTTPResponse:
    """Ask for an archive beside its channel's listing, and then at the listing's ``base_url`` (CEP 15).

    Only the channel names that place, as it could with a redirect, so its owner's consent covers it.
    """
    try:
        return _open(url)
    except HTTPError as error:
        # S3 answers 403 for a missing file.
        if error.code not in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
            raise
        error.close()
        folder, _, name = url.rpartition("/")
        with suppress(ValueError), _open(f"{folder}/repodata.json") as listing:
            found = _BASE_URL.search(listing.read(LISTING_BYTES))
            base = urljoin(f"{folder}/", json.loads(found[1])) if found else ""
            if base.startswith(("https://", "http://")):
                return _open(f"{base.rstrip('/')}/{name}")
        raise


def _open(url: str) -> HTTPResponse:
    opener = urllib.request.build_opener(urllib.request.HTTPSHandler(context=tls_context()))
    response: HTTPResponse = opener.open(_request(url), timeout=SILENCE_SECONDS)
    return response


def _request(url: str) -> urllib.request.Request:
    """Return a request whose password, if the URL has one, follows no redirect."""
    parts = urlsplit(url)
    login, _, server = parts.netloc.rpartition("@")
    request = urllib.request.Request(parts._replace(netloc=server).geturl(), None, {"User-Agent": "noria"})
    if login:
        user, _, password = login.partition(":")
        encoded = base64.b64encode(unquote(f"{user}:{password}").encode()).decode()
        request.add_unredirected_header("Authorization", f"Basic {encoded}")
    return request


# Download the wheel of a lock's line from the index that the machine's owner has chosen.


REMEDY: Final = (
    "The machine's index must have the very file of the conda lock, with its SHA-256 hash: make the lock "
    "again with that index, or list the package among conda's."
)


def fetch_wheel(wheel: CondaArchive, file: Path, check: Callable[[], None]) -> None:
    """Write a wheel to `file`, or raise `MachineFailure` or `OSError`. It is neither built nor installed."""
    name, version, *_, pythons, abis, platforms = wheel.file.removesuffix(".whl").split("-")
    # Of a set such as py2.py3, one tag is enough to match the file.
    python = pythons.rpartition(".")[2]
    options = [f"--implementation={python[:2]}", f"--python-version={python[2:]}"]
    options += [f"--abi={abi}" for abi in abis.split(".")]
    options += [f"--platform={platform}" for platform in platforms.split(".")]
    # The tag names the oldest Python that can read the file. The set-up jail checks the real one.
    options.append("--ignore-requires-python")
    line = f"{normalised(name)}=={version}"
    index = PackageIndex(describe(Path(sys.executable)))
    with TemporaryDirectory(dir=file.parent) as scratch:
        [found] = index.download([line], Path(scratch), check, options, sha256=wheel.sha256, remedy=REMEDY)
        found.rename(file)
