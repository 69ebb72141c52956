"""Finds the settings and the environment of a miner, so that a trial of its batch jobs has the same."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from ipaddress import ip_address
from pathlib import Path
from typing import Final

import msgspec
import platformdirs

from noria.cluster.jobqueue.profiles import Profile
from noria.cluster.jobqueue.variables import batch_environment
from noria.cluster.tickets import TicketStore
from noria.node.services.batch import BatchSiteSettings, native_options, read_site
from noria.node.services.fleet import ALL_ADDRESSES, published_port
from noria.operate.miner.agents import fleet_folder, is_listening
from noria.operate.miner.folder import known_folders
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.system import require_linux

DIAL_SECONDS: Final = 10


@dataclass(frozen=True, slots=True)
class TrialSite:
    """The miner's batch settings and environment, under which a trial job runs.

    Attributes
    ----------
    origin
        Tells the operator where the settings come from.
    miner_port
        The port for agents of the miner that is running; 0 if none is.
    """

    site: BatchSiteSettings
    origin: str
    miner_port: int = 0

    def complete(self, profile: Profile) -> Profile:
        """Add to a profile what the miner would. Its jobs run its own installation by default."""
        default = (self.site.python or sys.executable, "-P", "-m", "noria.cli.main")
        return replace(self.site.complete(profile), command=profile.command or default)

    @contextmanager
    def environment(self) -> Iterator[None]:
        """Give this process the running miner's variables for batch systems, which a service may lack."""
        own = batch_environment()
        miners = {name: os.fsdecode(value) for name, value in self.site.environment.items()}
        _set_batch_environment(miners or own)
        try:
            yield
        finally:
            _set_batch_environment(own)


def find_site(
    file: Path | None,
    folder: Path | None,
    host: str | None,
    port: int | None,
    paths: Sequence[Path] = (),
    pythons: Sequence[str] = (),
) -> TrialSite:
    """Return the miner's settings, changed by the given ones, or raise `BadArgument` or `NeedsLinux`.

    `paths` and `pythons` are the values of ``--native-path`` and ``--native-python``.
    """
    require_linux("a batch system")
    found = _miners_site(folder)
    site = found.site
    if file is None and not site.file:
        raise BadArgument("found no single miner with --batch: pass the file of [[batch]] tables, or --dir")
    with bad_argument(ValueError, prefix="--agents-host: "):
        host = str(ip_address(host or site.host))
    added = native_options([str(path.expanduser().absolute()) for path in paths], pythons)
    site = msgspec.structs.replace(
        site,
        file=str(file or site.file),
        host=host,
        port=site.port if port is None else port,
        native_options=(*site.native_options, *added),
    )
    return replace(found, site=site)


def dialling_first(command: Sequence[str], addresses: Sequence[str], port: int) -> tuple[str, ...]:
    """Return a command that runs `command` only if it reaches `port` at the host of one of the `addresses`.

    A trial cannot listen on the port of a running miner, and a firewall may treat two ports differently.
    """
    hosts = [address.split("/")[2] for address in addresses]
    problem = f"this node does not reach the miner's port {port} at {', '.join(hosts)}"
    lines = (
        f"for host in {shlex.join(hosts)}; do",
        f'timeout {DIAL_SECONDS} bash -c \': <>"/dev/tcp/$0/{port}"\' "$host" 2>/dev/null && exec "$@";',
        f"done; echo {shlex.quote(problem)}; exit 1",
    )
    return "bash", "-c", " ".join(lines), "noria", *command


def _miners_site(folder: Path | None) -> TrialSite:
    keys = tuple(str(path.absolute()) for path in ([folder] if folder else known_folders()))
    default = BatchSiteSettings(
        "", str(platformdirs.user_state_path("noria") / "batch"), ALL_ADDRESSES, 0, keys
    )
    again = "test again when the miner runs with --batch"
    try:
        tickets = TicketStore(fleet_folder(folder))
    except BadArgument:
        if folder is not None:
            raise
        return TrialSite(default, f"found no single miner that takes agents, so defaults apply: {again}")
    port = published_port(tickets)
    miner_port = port if is_listening(tickets) else 0
    miner = f"the miner in {tickets.folder.parent}"
    site = read_site(tickets.folder)
    if site is None:  # A miner of 0.4.0 saves its settings only with --batch.
        site = msgspec.structs.replace(default, folder=str(tickets.folder.absolute() / "batch"), port=port)
        return TrialSite(site, f"using only the folder and the port of {miner}: {again}", miner_port)
    if miner_port and site.environment:
        return TrialSite(site, f"using the settings, the Python and the variables of {miner}", miner_port)
    # The next start takes its Python and its variables from a shell such as this one.
    site = msgspec.structs.replace(site, python="", environment={})
    return TrialSite(site, f"using the settings of {miner}, and this shell's variables", miner_port)


def _set_batch_environment(variables: dict[str, str]) -> None:
    for name in batch_environment():
        del os.environ[name]
    os.environ.update(variables)
