"""The client tells its user things in one way."""

import ast
import io
import re
import sys
import threading
import warnings
from functools import partial
from pathlib import Path

import pytest

from noria.functions.capture.analysis.warnings import Risk
from noria.primitives.voice import Once, tell, warn

PACKAGE = Path(__file__).parents[2] / "src/noria"
CLIENT = (
    *("batch", "childchain/client", "client", "datasets/client", "inference/streaming", "joblib.py"),
    *("market/requester", "native", "oracle/client", "pool", "work", "workflows"),
)
ELSEWHERE = re.compile(r"guest|workflows/jail/|work/(carried/|science_patches/|science_forms|pool/)")
"""This code runs in sandboxes, in jails, or also in nodes."""
OTHER_WAYS = re.compile(
    r"warnings\.(warn|warn_explicit|showwarning)\(.*"
    r"|logging\.getLogger\(('noria.*'|__name__)\)"
    r"|print\(.*file=sys\.stderr.*"
    r"|sys\.stderr\.write.*"
    r"|from warnings import .*"
    r"|[\w.]*(warned|told|said|notified|mentioned)\w*(: .*)? = (False|set(\[.*\])?\(\))"
)
SUSPECT = re.compile(r"warnings|getLogger|stderr|warned|told|said|notified|mentioned")


def other_ways(source):
    """Return the code that speaks without `voice`, or that remembers by hand what it has said."""
    lines = {number for number, line in enumerate(source.split("\n"), 1) if SUSPECT.search(line)}
    kinds = ast.Call | ast.Assign | ast.AnnAssign | ast.ImportFrom
    nodes = (node for node in ast.walk(ast.parse(source if lines else "")) if isinstance(node, kinds))
    suspects = (node for node in nodes if lines.intersection(range(node.lineno, node.end_lineno + 1)))
    return list(filter(OTHER_WAYS.fullmatch, map(ast.unparse, suspects)))


def test_the_client_has_no_other_way_to_speak():
    roots = [PACKAGE / name for name in CLIENT]
    assert all(root.exists() for root in roots)
    files = [path for root in roots for path in (root, *root.rglob("*.py")) if path.is_file()]
    names = [path.relative_to(PACKAGE).as_posix() for path in files]
    found = {name: other_ways((PACKAGE / name).read_text()) for name in names if not ELSEWHERE.search(name)}
    assert {name: ways for name, ways in found.items() if ways} == {}, "use noria.primitives.voice"


@pytest.mark.parametrize(
    "code",
    [
        "warnings.warn(\n'careful', stacklevel=2)",
        "from warnings import warn",
        'LOGGER = logging.getLogger("noria.jobs")',
        "print(\n'hello',\nfile=sys.stderr)",
        "sys.stderr.write('hello')",
        "self._has_warned = False",
        "self._told: set[str] = set()",
    ],
)
def test_another_way_is_noticed(code):
    assert len(other_ways(code)) == 1


def in_thread(function):
    thread = threading.Thread(target=function)
    thread.start()
    thread.join(60)


def test_a_warning_names_the_users_line_or_none():
    with warnings.catch_warnings(record=True, action="always") as shown:
        Risk.HASH.warn("f")
        line = sys._getframe().f_lineno - 1
        in_thread(partial(Risk.HASH.warn, "f"))
    assert [(each.filename, each.lineno) for each in shown] == [(__file__, line), ("<noria>", 1)]


def test_an_equal_warning_is_shown_once_from_any_line_until_the_filters_change():
    for _ in range(2):
        with warnings.catch_warnings(record=True, action="default") as shown:
            Risk.HASH.warn("f")
            Risk.HASH.warn("f")
            in_thread(partial(Risk.HASH.warn, "f"))
            Risk.HASH.warn("g")
        assert [str(each.message)[-2] for each in shown] == ["f", "g"]


def test_a_filter_for_norias_modules_applies_although_the_line_is_the_users():
    with warnings.catch_warnings(record=True, action="always") as shown:
        warnings.filterwarnings("ignore", module="noria")
        Risk.HASH.warn("f")
    assert shown == []


def test_each_line_that_is_at_fault_is_warned_of():
    with warnings.catch_warnings(record=True, action="default") as shown:
        warn("a wrong option", blames_caller=True)
        warn("a wrong option", blames_caller=True)
    assert [each.filename for each in shown] == [__file__] * 2


def test_a_warning_that_must_not_raise_is_shown_once_and_spares_no_other():
    with warnings.catch_warnings(record=True, action="error") as shown:
        for _ in range(2):
            warn("careful", RuntimeWarning, may_raise=False)
        for _ in range(2):
            with pytest.raises(RuntimeWarning, match="careful"):
                warn("careful", RuntimeWarning)
    assert [(each.category, str(each.message)) for each in shown] == [(RuntimeWarning, "careful")]


def test_a_note_needs_no_stream(capsys, monkeypatch):
    tell("hello")
    assert capsys.readouterr() == ("", "noria: hello\n")
    (closed := io.StringIO()).close()
    for stream in (closed, None):
        with monkeypatch.context() as patch:
            patch.setattr(sys, "stderr", stream)
            tell("hello")
    assert capsys.readouterr() == ("", "")


def test_each_topic_is_claimed_once_up_to_the_limit():
    once = Once(2)
    assert "a" not in once
    assert [once.claim(topic) for topic in "aabc"] == [True, False, True, False]
    assert "a" in once
    assert "c" in once
