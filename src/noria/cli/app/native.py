"""The options and texts that the owner's commands have for native services."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Annotated, Any, Final

import msgspec
import typer
from typer.core import TyperCommand

from noria.cli.shared.quantities import parse_memory, parse_seconds
from noria.hosting.services.client.hosts import ServiceState
from noria.hosting.services.client.packing import ServiceOptions
from noria.hosting.services.client.set_aside import describe_oversized
from noria.hosting.services.settings import VISITORS
from noria.jail.protocol.calls import CORES_MAX
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument
from noria.primitives.text import one_line
from noria.primitives.times import format_duration, format_untrusted_time
from noria.primitives.types import Address

PANEL: Final = "Native services"
EVERY: Final = "--every"
NO_SPARE: Final = (
    ", so none could take over. Start the third host if it is off: it joins by itself. If it failed soon "
    "after it last joined, that takes about ten minutes"
)


class TwoWordEvery(TyperCommand):
    """Gives ``--every`` two values, which Typer cannot do for an option that may be repeated."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Repeat the option before its second value."""
        words = []
        rest = list(args)
        while rest and rest[0] != "--":
            words.append(word := rest.pop(0))
            if word.startswith(f"{EVERY}="):
                rest.insert(0, word.partition("=")[2])
                words[-1] = word = EVERY
            if word == EVERY:
                if len(rest) < 2 or rest[1].startswith("-"):
                    raise BadArgument(f'{EVERY} takes a period and a command: {EVERY} 1h "python refresh.py"')
                words += [rest.pop(0), EVERY, rest.pop(0)]
        return super().parse_args(ctx, words + rest)


@dataclass(frozen=True, slots=True)
class NativeServiceOptions:
    """How a native service runs."""

    native: Annotated[
        bool,
        typer.Option(
            "--native",
            help="Send this folder, and run the command after -- on a member's machine.",
            rich_help_panel=PANEL,
        ),
    ] = False
    visitors: Annotated[
        str | None,
        typer.Option(
            metavar="|".join(VISITORS),
            help="Who may visit.",
            show_default="as before, or members",
            rich_help_panel=PANEL,
        ),
    ] = None
    port: Annotated[
        int | None,
        typer.Option(
            min=1, max=65_535, help="The server's port, if it opens several.", rich_help_panel=PANEL
        ),
    ] = None
    check: Annotated[
        str | None,
        typer.Option(
            metavar="PATH",
            help="A page that must answer with a status below 400, or the previous version returns.",
            show_default="as before, or any HTTP answer counts",
            rich_help_panel=PANEL,
        ),
    ] = None
    cores: Annotated[
        int | None,
        typer.Option(
            min=1, max=CORES_MAX, help="Most cores.", show_default="as before, or 1", rich_help_panel=PANEL
        ),
    ] = None
    memory: Annotated[
        str | None,
        typer.Option(
            metavar="SIZE", help="Most memory.", show_default="as before, or 1GiB", rich_help_panel=PANEL
        ),
    ] = None
    packages: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME[==VERSION]",
            help="A package that Noria does not find itself. May be repeated.",
            rich_help_panel=PANEL,
        ),
    ] = None
    without_modules: Annotated[
        bool,
        typer.Option(
            "--no-node-modules",
            help="Leave node_modules here, as a bundle can.",
            show_default="as before, or it is sent if a command runs Node",
            rich_help_panel=PANEL,
        ),
    ] = False
    fast_writes: Annotated[
        bool,
        typer.Option(
            "--fast-writes",
            help="Answer before other hosts have a copy. A takeover can then lose what seemed saved.",
            show_default="as before, or only GET, HEAD and WebSockets do not wait",
            rich_help_panel=PANEL,
        ),
    ] = False
    every: Annotated[
        list[str] | None,
        typer.Option(
            metavar='DURATION "COMMAND"',
            help="Also run a command regularly, beside the server. May be repeated.",
            rich_help_panel=PANEL,
        ),
    ] = None
    connect: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME[:PORT],…",
            help="Destinations that the service may reach, if its hosts allow them. May be repeated.",
            show_default="none",
            rich_help_panel=PANEL,
        ),
    ] = None

    def wishes(self, words: list[str], entry: str) -> ServiceOptions | None:
        """Return the service that runs `words`, or None if they are the path of a sandboxed application."""
        if not self.native:
            if self != NativeServiceOptions():
                raise BadArgument(
                    "--visitors, --port, --check, --cores, --memory, --packages, --no-node-modules, "
                    "--fast-writes, --connect and --every need --native"
                )
            if len(words) > 1:
                raise BadArgument("name one script, folder or .wasm file; a command needs --native")
            return None
        if entry:
            raise BadArgument("--entry is for the sandbox: a native service has a command instead")
        visitors = next((each for each in VISITORS if each == self.visitors), None)
        if visitors != self.visitors:
            raise BadArgument(f"--visitors is owner, members or public, not {self.visitors!r:.40}")
        if self.check is not None and not self.check.startswith("/"):
            raise BadArgument(f"--check takes a path such as /health, not {self.check!r:.80}")
        every = self.every or []
        periods = [parse_seconds(text, EVERY) for text in every[::2]]
        return ServiceOptions(
            words,
            visitors,
            self.port,
            self.cores,
            parse_memory(self.memory) if self.memory else None,
            self.packages or (),
            list(zip(periods, every[1::2], strict=True)),
            self.check or "",
            False if self.without_modules else None,
            self.connect or (),
            self.fast_writes,
        )


def service_rows(standing: ServiceState, expelled: list[Address]) -> list[tuple[str, str]]:
    """Return the lines of ``noria app status`` about a server and its copies."""
    name = standing.app.name
    status = standing.running
    rows = [("server", standing.problem)]
    if status and standing.leader:
        reason = f": {status.reason}" if status.reason else ""
        ended = "" if status.exit_code is None else f", last with the exit code {status.exit_code}"
        age = format_duration(time.time() - status.copied_at)
        rows = [
            ("server", f"{status.phase} on {checksum_address(standing.leader)}{reason}"),
            ("restarts", f"{status.restarts}{ended}"),
            ("copy", f"{age} old" if status.copied_at else "none since this host has started"),
        ]
        if status.skipped:
            rows.append(("not copied", ", ".join(status.skipped)))
    if standing.stopped_until:
        span = f"by a command of the owner, until about {format_untrusted_time(standing.stopped_until)}"
        rows.append(("stopped", f"{span}. If that command has ended, `noria deploy` starts it at once"))
    for host, each in sorted(standing.answers.items()):
        address = checksum_address(host)
        if host != standing.leader and host in standing.app.hosts and not each.is_ready:
            rows.append(("not ready", f"{address} cannot take over now: {each.reason or each.phase}"))
    rows += set_aside_rows(standing)
    for host in expelled:
        rows.append(("expelled", f"{checksum_address(host)} gets no new data, but keeps what it has"))
    if expelled and not (status and status.phase == "running"):
        commands = f"`noria app backup {name} FILE.tar` and `noria app restore {name} FILE.tar --force`"
        rows.append(("remedy", f"if no host takes over, run {commands}, with other --hosts if needed"))
    return [(label, one_line(text)) for label, text in rows]


def set_aside_rows(standing: ServiceState) -> list[tuple[str, str]]:
    """Return the lines about the data that hosts have set aside. A closed service has them too."""
    rows = []
    for host, each in sorted(standing.answers.items()):
        if each.left_at:
            since = format_untrusted_time(each.left_at)
            save = f"`noria app backup {standing.app.name} FILE.tar --from-host {checksum_address(host)}`"
            rows.append(("set aside", f"data of {since}, kept for a week: {save}"))
        if each.oversized_at:
            rows.append(("set aside", describe_oversized(host, each.oversized_at)))
    return rows


def service_fields(standing: ServiceState, expelled: list[Address]) -> dict[str, object]:
    """Return the same for ``--json``."""
    hosts = {checksum_address(host): msgspec.structs.asdict(each) for host, each in standing.answers.items()}
    return {
        "running_host": checksum_address(standing.leader) if standing.leader else None,
        "phase": standing.running.phase if standing.running else None,
        "stopped_until": standing.stopped_until or None,
        "hosts": hosts,
        "expelled": [checksum_address(host) for host in expelled],
    }
