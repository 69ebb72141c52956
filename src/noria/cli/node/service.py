"""``noria service``: systemd units for a miner, a node, an agent and an oracle gateway."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

from noria.cli.shared.command import command
from noria.cli.shared.output import CliOutput, note, warn
from noria.operate.systemd import DESCRIPTIONS, GATEWAY, GATEWAY_SECRETS, command_unit, shows_password
from noria.primitives.errors import BadArgument

app = typer.Typer(
    help="Run a miner, a node, an agent or an oracle gateway under systemd.", no_args_is_help=True
)


@command(
    app,
    "print",
    examples=[
        "noria service print mine > noria-mine.service",
        "noria service print node --config node.toml",
        "noria service print --system agent --ticket ticket",
    ],
    context_settings={"allow_interspersed_args": False},
)
def print_unit(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="COMMAND", help="mine, node, agent or oracle gateway.")],
    options: Annotated[
        list[str] | None, typer.Argument(metavar="ARGUMENT", help="That command's own options.")
    ] = None,
    system: Annotated[
        bool, typer.Option("--system", help="Print a system unit, which also runs as you.")
    ] = False,
) -> CliOutput:
    """Print a systemd unit that keeps a command running.

    The unit runs the command as you, in this folder, with this shell's settings for Noria. Everything after
    COMMAND belongs to that command. Try it in a terminal first. Nothing is installed or started.
    """
    words = options or []
    if name == "oracle" and words:
        name = f"oracle {words[0]}"
        words = words[1:]
    _check(context.find_root(), name, words)
    unit = command_unit(name, words, is_system=system)
    if shows_password(unit):
        warn("a URL in this unit has a password, which other users may see: remove it if you can")
    if name == "mine":
        note("the miner reads its node.toml; put other options, such as --hosting, after `mine`")
    if name == GATEWAY:
        note(f"put the API's keys into {GATEWAY_SECRETS} in this folder, as NAME=VALUE lines, with mode 600")
    file = f"noria-{name.replace(' ', '-')}.service"
    if system:
        note(f"save it as /etc/systemd/system/{file}, and run `sudo systemctl enable --now {file}`")
    else:
        note(f"save it as ~/.config/systemd/user/{file}, and run `systemctl --user enable --now {file}`")
        note("`loginctl enable-linger` keeps it running while you are logged out")
    return CliOutput(unit.rstrip("\n"), {"name": file, "unit": unit})


def _check(root: Any, name: str, options: list[str]) -> None:
    """Parse the command without running it, so that a mistake shows now and not in systemd's journal."""
    if name not in DESCRIPTIONS:
        raise BadArgument(f"there is no unit for {name!r}: choose from {', '.join(DESCRIPTIONS)}")
    if "--system" in options:
        raise BadArgument(f"--system is no option of `noria {name}`: put it before `{name}`")
    found = root.command
    for word in name.split():
        found = found.commands[word]
    parsed = found.make_context(name, list(options), parent=root)
    if name == "agent":
        from noria.cluster.tickets import read_ticket

        read_ticket(Path(parsed.params["ticket"]).expanduser())
