"""Every command stays short, and offers its result as JSON."""

import ast
import inspect
import textwrap

import pytest
import typer

from noria.cli.main import app

BODY_LINES_MAX = 30
SERVERS = {"node", "dev", "relay", "web", "app run", "oracle gateway"}
SERVERS |= {f"{group} serve" for group in ("data", "model", "network", "oracle")}
RAW_OUTPUT = {"app exec", "app get"}
DIALOGUES = {"oracle new"}


def leaves(group, path=()):
    for name, child in group.commands.items():
        if hasattr(child, "commands"):
            yield from leaves(child, (*path, name))
        else:
            yield " ".join((*path, name)), child


@pytest.fixture(scope="module")
def commands():
    found = dict(leaves(typer.main.get_command(app)))
    assert len(found) > 100
    return found


def body_lines(command):
    [function] = ast.parse(textwrap.dedent(inspect.getsource(command.callback))).body
    return function.end_lineno - function.body[0].end_lineno


@pytest.mark.long
def test_a_command_leaves_its_procedure_to_the_library(commands):
    assert [name for name, command in commands.items() if body_lines(command) > BODY_LINES_MAX] == []


@pytest.mark.slow
def test_every_command_that_reports_takes_json(commands):
    lacking = {name for name, each in commands.items() if all("--json" not in p.opts for p in each.params)}
    assert lacking == SERVERS | RAW_OUTPUT | DIALOGUES
