"""The table of a machine's checks."""

import pytest

from noria.cli.shared.checks import print_checks
from noria.primitives.diagnostics.checks import CheckResult


def test_a_remedy_stays_on_one_line_in_a_narrow_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "60")
    advice = f"run `noria relay --genesis 0x{'ab' * 32}`"
    print_checks([CheckResult("reachability", "ok", "private", advice), CheckResult("disk", "ok", "free")])
    *table, last = capsys.readouterr().out.splitlines()
    assert last == f"reachability: {advice}"
    assert any("private" in row for row in table)
