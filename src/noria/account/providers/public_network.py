"""Keeps a client of a public network in step with the network's file.

The client's folder holds a copy of the newest signed file. The light client's specification and peers are
derived from that copy at each connection, because a newer Noria may know more of its forks. The daily refresh
also saves the RPC URLs. It runs beside a connection, so that a server which is down delays no job.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.account.providers.light.access import LightAccess
from noria.account.providers.light.folder import state_folder, write_folder
from noria.account.providers.local_network import NoNode
from noria.account.providers.saved_network import (
    GroupNetwork,
    PublicNetwork,
    SavedNetworkError,
    load_network,
    update_public,
)
from noria.bindings.access import ChainAccessError
from noria.execution.spec.upgrades import first_difference
from noria.network.joining.file_sources import Locator, load_file, parse_locator, read_stored, refresh_file
from noria.network.joining.network_file import NetworkFile, NetworkFileError
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.times import format_time
from noria.primitives.types import Hash32

COPY: Final = "network-file.json"
"""The stored copy. A folder with ``network.json`` would pass for a local network's."""
CHECKED: Final = "network-file.checked"
"""An empty file whose time is that of the last refresh which a server has answered."""
REFRESH_SECONDS: Final = 86_400
WATCH_SECONDS: Final = 3_600.0
"""Pause between two looks at the file while a connection stays open."""


class NeedsUpdate(NoNode):
    """The network has passed a fork that this version of Noria cannot follow."""


def as_locator(text: str) -> Locator | None:
    """Read a URL, an existing file's path, or a path with a root. Return None for any other text.

    Raises
    ------
    InvalidLocator
        If the URL or the root is malformed.
    """
    with suppress(OSError, RuntimeError):
        if "://" in text or "#" in text or Path(text).expanduser().is_file():
            return parse_locator(text)
    return None


def locator_of(network: GroupNetwork) -> Locator:
    """Return the place and the pinned root of a saved public network."""
    return Locator(network.source, Hash32(network.genesis_root))


def public_values(file: NetworkFile, source: str) -> PublicNetwork:
    """Return what a wallet needs of a file that came from `source`."""
    return PublicNetwork(source, file.rpc_urls, file.contact)


def fetch_file(locator: Locator, warn: Callable[[str], None]) -> NetworkFile:
    """Return the newest file of a network, and store it. This blocks.

    A place without a root keeps the root with which it was saved. If the place fails, a stored copy serves,
    and `warn` gets the reason.

    Raises
    ------
    NetworkFileError
        If there is neither a valid file nor a copy.
    """
    root = locator.root or _pinned_root(locator.place) or load_file(locator).genesis_root
    folder = state_folder(root)
    result = refresh_file(Locator(locator.place, root), folder / COPY)
    for failure in result.failures:
        if failure.startswith(f"{locator.place}: "):
            warn(
                f"using the known file {result.file.serial} of {result.file.spec.name}, because of {failure}"
            )
    if result.is_confirmed:
        with suppress(OSError):
            (folder / CHECKED).touch()
    return result.file


async def open_file(file: NetworkFile, warn: Callable[[str], None]) -> LightAccess:
    """Start a light client whose named nodes are a file's seeds, or raise `NeedsUpdate` or its errors."""
    if (upgrade := file.unsupported) is not None:
        problem = f"{file.spec.name} has {upgrade}, which this version of Noria cannot follow: update Noria"
        if upgrade.seconds <= time.time():
            raise NeedsUpdate(problem)
        warn(f"{problem} before then")
    folder = state_folder(file.genesis_root)
    try:
        await asyncio.to_thread(write_folder, folder, file.spec, file.seeds)
    except OSError as error:
        raise NoNode(
            f"cannot write in {folder}: {error.strerror}; fix it, or set XDG_STATE_HOME to another folder"
        ) from error
    return await LightAccess.open(folder, warn)


async def open_public(network: GroupNetwork, warn: Callable[[str], None]) -> LightAccess:
    """Connect to the saved public network as `open_file` does, and keep refreshing its file."""
    access, file = await _open_newest(network, warn)
    access.run_until_closed(_watch(network, file, warn))
    return access


async def _open_newest(network: GroupNetwork, warn: Callable[[str], None]) -> tuple[LightAccess, NetworkFile]:
    file = await stored_file(network)
    refresh = refresh_if_due(network)
    try:
        access = await open_file(file, warn)
    except (ChainAccessError, NeedsUpdate):
        # The seeds may have moved, or the founders may have postponed the fork.
        newer = await asyncio.wrap_future(refresh or _start_refresh(network))
        if newer is None or newer.serial <= file.serial:
            raise
        return await open_file(newer, warn), newer
    # A client that was unused for long may have missed a fork.
    newer = refresh.result() if refresh is not None and refresh.done() else None
    if newer is None or newer.upgrades == file.upgrades:
        return access, file
    await access.close()
    return await open_file(newer, warn), newer


async def _watch(network: GroupNetwork, used: NetworkFile, warn: Callable[[str], None]) -> None:
    """Warn once if the schedule changes, because an open connection keeps the rules of its start."""
    newest = used
    while (seconds := first_difference(used.upgrades, newest.upgrades)) is None:
        await asyncio.sleep(WATCH_SECONDS)
        if (refresh := refresh_if_due(network)) is not None:
            await asyncio.wrap_future(refresh)
        with suppress(NoNode):
            newest = await stored_file(network)
    remedy = "restart" if newest.unsupported is None else "update Noria and restart"
    warn(f"the rules of {network.name} change at {format_time(seconds)}: {remedy} this program by then")


async def stored_file(network: GroupNetwork) -> NetworkFile:
    """Return the saved network's file, or raise `NoNode`. It is fetched only if the copy is lost."""
    locator = locator_of(network)
    path = state_folder(network.genesis_root) / COPY
    try:
        if (stored := await asyncio.to_thread(read_stored, path, locator.root)) is not None:
            return stored
        return await asyncio.to_thread(fetch_file, locator, _ignore)
    except NetworkFileError as error:
        raise NoNode(f"the copy of the file of {network.name} in {path} is unusable, and {error}") from error


def refresh_if_due(network: GroupNetwork) -> Future[NetworkFile | None] | None:
    """Start a refresh in the background, unless one has succeeded within a day."""
    with suppress(OSError):
        age_seconds = time.time() - (state_folder(network.genesis_root) / CHECKED).stat().st_mtime
        # A time far in the future comes from a clock that was wrong.
        if abs(age_seconds) < REFRESH_SECONDS:
            return None
    return _start_refresh(network)


def _start_refresh(network: GroupNetwork) -> Future[NetworkFile | None]:
    def refresh() -> NetworkFile | None:
        locator = locator_of(network)
        try:
            file = fetch_file(locator, _ignore)
        except NetworkFileError:
            return None
        with suppress(SavedNetworkError):
            update_public(file.genesis_root, file.rpc_urls, file.contact)
        return file

    return call_in_daemon(refresh, "network-refresh")


def _pinned_root(place: str) -> Hash32 | None:
    # `noria network use` must be able to replace a damaged saved network.
    with suppress(SavedNetworkError):
        if (saved := load_network()) and saved.source == place:
            return Hash32(saved.genesis_root)
    return None


def _ignore(message: str) -> None:
    """Drop the warning of a refresh that the user has not asked for."""
