"""The errors of reports fit a terminal, and take one line in a pipe."""

import sys
from unittest.mock import Mock

import pytest

from noria.cli import main
from noria.primitives.errors import OperationError

MESSAGE = "the job is not in this journal, " * 7 + "see `noria job list`"


@pytest.mark.parametrize("command", ["status", "network status", "job list", "job show 4", "job explain 4"])
@pytest.mark.parametrize(("is_terminal", "count"), [(True, 4), (False, 1)])
def test_an_error_is_wrapped_only_on_a_terminal(monkeypatch, capsys, command, is_terminal, count):
    monkeypatch.setattr(main, "app", Mock(side_effect=OperationError(MESSAGE)))
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    assert main._run(command.split()) == 1
    lines = capsys.readouterr().err.splitlines()
    assert " ".join(map(str.strip, lines)) == f"error: {MESSAGE}"
    assert len(lines) == count
    assert (max(map(len, lines)) <= 80) == is_terminal
