"""No test can follow the guides of a public network, so these check their commands and their messages."""

import shlex

import pytest
import typer

from noria.cli.main import app
from noria.node.faucet_ledger import REQUESTS_MAX
from tests.documents import CODE_SPAN, DOCS, PACKAGE, read, section, table_rows
from tests.guides.page import Commands, steps

pytestmark = pytest.mark.slow


def parse(line: str) -> None:
    """Parse a command without running it."""
    words = shlex.split(line.partition("  # ")[0].partition(" > ")[0])[1:]
    command = typer.main.get_command(app)
    while hasattr(command, "commands"):
        command = command.commands[words.pop(0)]
    command.make_context("noria", words)


@pytest.mark.long
@pytest.mark.parametrize("guide", ["operate/launch.md", "guide/join.md"])
def test_every_command_parses(guide: str) -> None:
    blocks = [step for step in steps(read(DOCS / guide)) if isinstance(step, Commands)]
    lines = [line for block in blocks for line in block.lines if line.startswith("noria ")]
    assert len(lines) > 5
    for line in lines:
        parse(line)
    with pytest.raises(Exception, match="No such option"):
        parse(f"{lines[0].partition('  # ')[0]} --misspelt")


def test_the_quoted_refusals_are_the_faucets() -> None:
    files = ("node/faucet.py", "node/faucet_ledger.py", "account/funding/public_faucets.py")
    source = "".join(read(PACKAGE / name) for name in files).replace("{REQUESTS_MAX}", str(REQUESTS_MAX))
    rows = table_rows(section(DOCS / "guide/join.md", "If the faucet refuses"))
    quoted = [span for reason, _ in rows for span in CODE_SPAN.findall(reason)]
    assert quoted
    assert [reason for reason in quoted if reason not in source] == []
