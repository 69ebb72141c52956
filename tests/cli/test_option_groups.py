"""A dataclass of options stands for its fields in a command."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

import pytest
import typer
from typer.testing import CliRunner

from noria.cli.shared.command import command


@dataclass(frozen=True, slots=True)
class Server:
    host: Annotated[str, typer.Option(envvar="NORIA_TEST_HOST")] = "127.0.0.1"
    port: Annotated[int, typer.Option("--rpc-port", min=0)] = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    quiet: Annotated[bool, typer.Option("--quiet")] = False
    server: Server
    name: Annotated[str, typer.Argument()]


app = typer.Typer(add_completion=False)


@command(app)
def serve(*, first: int = 0, service: Service, last: int = 0) -> None:
    """Serve something."""
    print(first, service, last)


def test_a_command_receives_nested_groups_with_flags_variables_and_defaults() -> None:
    outcome = CliRunner().invoke(app, ["a", "--rpc-port", "7", "--last", "2"], env={"NORIA_TEST_HOST": "::1"})
    assert outcome.output == f"0 {Service(server=Server('::1', 7), name='a')} 2\n"


def test_the_options_keep_their_order_their_bounds_and_the_command_s_help() -> None:
    built = typer.main.get_command(app)
    assert [each.name for each in built.params] == ["first", "quiet", "host", "port", "name", "last"]
    assert built.help == "Serve something."
    assert CliRunner().invoke(app, ["a", "--rpc-port", "-1"]).exit_code == 2


def test_two_options_cannot_share_a_name() -> None:
    def clash(server: Server, port: int = 0) -> None: ...

    with pytest.raises(ValueError, match="duplicate parameter name: 'port'"):
        command(app)(clash)
