"""From pages to values, natively and in the sandbox."""

import asyncio
import json
from decimal import Context, Decimal

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.functions.capture import values
from noria.oracle import extract
from noria.oracle.fetching.page import FetchError
from noria.oracle.observation import error_value, text_value
from noria.oracle.observer import replay, unit_result
from noria.oracle.observer_sandbox import CannotObserve, FunctionSandbox, SandboxUnavailable
from noria.oracle.record import InvalidRecord, Record, decode_record
from noria.oracle.sources.checks import explain_error
from noria.oracle.terms import FUEL_MAX
from noria.work.runtimes import installed
from tests.cases import CASES
from tests.oracle.sources.making import NOW, TEXT, json_values, mutations, observed, with_function, with_paths

DOWN = FetchError("connection", "the server is down")
numerals = st.from_regex(r"-?(0|[1-9][0-9]{0,20})(\.[0-9]{1,30})?([eE][-+]?1?[0-9])?", fullmatch=True)


def assert_the_sandbox_agrees(source, reading, sandbox):
    value, _ = unit_result(asyncio.run(sandbox.run(reading.record, FUEL_MAX)), source)
    found = [value if isinstance(value, kind) else None for kind in (int, bytes, str)]
    assert found == [reading.number, reading.text, reading.error and reading.error.decode()]


@pytest.mark.long
@pytest.mark.parametrize(
    ("content", "number"),
    [
        (b"0.5", 0),
        (b"1.5", 2),
        (b"-2.5", -2),
        (b"-0.6", -1),
        (b'"2.5000000000000000000000000000000000000001"', 3),
        (b"\xef\xbb\xbf 12E+2\n", 1200),
        (b"1e-080", 0),
        (b"%d" % (2**191 - 1), 2**191 - 1),
        (b"%d" % -(2**191), -(2**191)),
    ],
)
def test_numbers_are_exact_and_round_half_to_even(content, number, sandbox):
    source = with_paths("$", decimals=0)
    reading = observed(source, content)
    assert reading.value == number
    assert_the_sandbox_agrees(source, reading, sandbox)


@pytest.mark.long
@given(numerals, st.integers(0, 12))
def test_numbers_agree_with_the_decimal_module(numeral, decimals):
    expected = round(Decimal(numeral).scaleb(decimals, Context(prec=200)))
    assert observed(with_paths("$", decimals=decimals), numeral.encode()).number == expected


@pytest.mark.long
@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b'{"a": 1, "\\u0061": 2}', "'a' occurs twice"),
        (b'{"a": 1, "b": NaN}', "NaN"),
        (b'{"a": 1, "b": 1E81}', "exponent"),
        (b'{"a": 1e-999999999}', "exponent"),
        pytest.param(b'{"a": %s}' % (b"9" * 60_000), "100 characters", id="long"),
        pytest.param(b'{"a": 1, "\\\\": %s}' % (b"[" * 64 + b"]" * 64), "64 deep", id="deep"),
        pytest.param(b"[" * 65_536, "64 deep", id="endless"),
        ('{"a": 1}'.encode("utf-16"), "UTF-8"),
        (b"<html>", "invalid JSON"),
        ({"a": 2**191}, "192 bits"),
        *(
            ({"a": leaf}, "not a number")
            for leaf in (True, "NaN", "1_0", " 1", "1\n", "١", "3,000", "1e81", "")
        ),
        ({"a": None}, "$.a is null"),
        (
            {"a": {"last": 1, "x": "y", "high": "2"}},
            "$.a is an object; its numbers are at $.a.last, $.a.high",
        ),
        ({"b": [1]}, "$.a finds nothing; the nearest numbers are at $.b[0]"),
    ],
)
def test_a_bad_page_gives_a_fixed_reason_and_a_local_explanation(content, words, sandbox):
    source = with_paths("$.a", decimals=0)
    reading = observed(source, content)
    assert reading.value == error_value(b"too few pages gave a value")
    assert words in explain_error(source, reading)
    assert_the_sandbox_agrees(source, reading, sandbox)


def test_the_limits_ignore_strings():
    page = {"a": 1, "b": '\\"' + "[" * 99 + "1" * 200 + "e99", "c": json.loads("[" * 63 + "]" * 63)}
    assert observed(with_paths("$.a"), page).number == 10**8


def test_the_value_is_the_median_of_enough_pages():
    source = with_paths("$", "$", "$", decimals=1)
    assert observed(source, 9000, 10, 11).number == 110
    assert observed(source, DOWN, 39, 41).number == 400
    assert observed(source, DOWN, 0, 0.1).number == 0
    for wrong in (0, 38.9, -41, 1e30):
        assert observed(source, DOWN, wrong, 41).error == b"the pages disagree"
    assert "factor is 100" in explain_error(source, observed(source, DOWN, 41, 4100))
    assert observed(source, DOWN, None, 11).error == b"too few pages gave a value"
    assert "status 500" in observed(source, 1, 1, 1, status=500).detail


def test_a_crash_is_followed_to_the_bottom_although_one_exchange_halts(sandbox):
    source = with_paths("$", "$", "$", decimals=18)
    rounds = [
        ((b"80.12", b'"80.15"', b"80.1"), "80.12"),
        ((b"17.4", b'"19.02"', b"30.5"), "19.02"),
        ((b"1.07", DOWN, b"1.11"), "1.09"),
        ((b"0.0041", b'"0.0043"', b"0.1"), "0.0043"),
        ((b"9.9e-7", b'"0.00000102"', b"0.1"), "0.00000102"),
        ((b"9.9e-7", b'"0"', b"0.1"), "0.00000099"),
    ]
    for pages, price in rounds:
        reading = observed(source, *pages)
        assert source.show(reading.number) == price
        assert_the_sandbox_agrees(source, reading, sandbox)


def test_enough_pages_must_give_the_same_text():
    source = with_paths("$", "$", "$", **TEXT)
    assert observed(source, "é", "b", "é").value == text_value("é".encode())
    assert observed(source, "", "", DOWN).text == b""
    assert observed(source, True, "true", 1).text == b"true"
    assert observed(source, "a", "b", "c").error == b"the pages disagree"
    assert observed(with_paths("$", "$", need=1, **TEXT), "a", "b").error == b"the pages disagree"
    problems = observed(source, "é" * 512, "é" * 513, "\ud800").problems
    assert problems == ("", "the text has more than 1,024 bytes", "the text is not valid Unicode")


def test_bad_arguments_fetch_nothing(sandbox):
    source = with_paths("$", tail="{pair}")
    reading = observed(source, args=b"\xff")
    assert reading.error == b"the arguments do not fit the source"
    assert asyncio.run(replay(reading.record, source, b"\xff", NOW, sandbox)) == reading
    assert_the_sandbox_agrees(source, reading, sandbox)


@pytest.mark.slow
@pytest.mark.usefixtures("sandbox")
def test_a_reporter_uses_a_runtime_that_came_from_peers(tmp_path, monkeypatch):
    runtime = installed()
    with FunctionSandbox(programs={runtime.program_id: runtime.path}) as own:
        monkeypatch.setenv("NORIA_CACHE", str(tmp_path))
        assert observed(with_function("f = len"), 1, sandbox=own).number == 10**8


def test_a_fault_of_this_machine_is_not_an_error_of_the_source(tmp_path, monkeypatch):
    denied = FetchError("denied", "the host is on the deny list")
    assert observed(with_paths("$", "$", "$"), denied, 1, 1).number == 10**8
    with pytest.raises(CannotObserve, match="deny list"):
        observed(with_paths("$"), denied)
    monkeypatch.setenv("NORIA_CACHE", str(tmp_path))
    with FunctionSandbox() as empty, pytest.raises(SandboxUnavailable, match="runtime"):
        observed(with_function("f = len"), 1, sandbox=empty)


@pytest.mark.long
@settings(max_examples=80 * CASES)
@given(
    st.lists(
        st.tuples(st.just("$"), numerals.map(str.encode))
        | st.tuples(st.sampled_from(["$", "$.a", "$[-1]", f"$[{2**40}]"]), json_values | st.just(DOWN))
        | st.tuples(st.just("$.a[1]"), mutations(b'{"a": [true, "-12.50e1", 3.25], "b": "\\ud83d\\ude00"}')),
        min_size=1,
        max_size=5,
    ),
    st.sampled_from([TEXT, {"decimals": 0}, {"decimals": 8}, {"decimals": 36}]),
    st.sampled_from([{"need": 1}, {}]),
)
def test_the_native_run_and_the_sandbox_agree(sandbox, pages, kind, need):
    paths, replies = zip(*pages, strict=True)
    source = with_paths(*paths, **kind, **need)
    reading = observed(source, *replies)
    assert reading.detail.isprintable()
    assert_the_sandbox_agrees(source, reading, sandbox)


def test_a_function_gets_pages_arguments_and_the_time(sandbox):
    code = "def f(pages, unit, time): return repr([(p.status, p.date, p.text) for p in pages] + [unit, time])"
    source = with_function(code, 2, tail="{city}", need=1, **TEXT)
    reading = observed(source, b"gone", DOWN, args=b"city=a&unit=%26", sandbox=sandbox, status=404)
    assert reading.text.decode() == repr([(404, NOW, "gone"), (0, 0, ""), "&", NOW])
    missing = observed(source, 1, 1, args=b"city=a", sandbox=sandbox)
    assert (missing.error.decode(), "'unit'" in missing.detail) == (extract.BAD_ARGUMENTS, True)
    assert (
        observed(source, DOWN, DOWN, args=b"city=a", sandbox=sandbox).error.decode() == extract.TOO_FEW_PAGES
    )


def test_a_functions_clock_shows_the_rounds_time_and_older_records_still_run(sandbox):
    source = with_function("from time import time\ndef f(pages): return f'{time():.0f}'", **TEXT)
    reading = observed(source, 1, sandbox=sandbox)
    assert reading.text == b"%d" % NOW
    assert asyncio.run(replay(reading.record, source, b"", NOW, sandbox)) == reading
    older = Record(source, b"", NOW, reading.pages).encode()
    assert asyncio.run(replay(older, source, b"", NOW, sandbox)).text == b"1767225600"
    moved = reading.record.replace(
        values.encode((NOW * 10**9, "", b"")), values.encode((NOW * 10**9 + 1, "", b""))
    )
    with pytest.raises(InvalidRecord):
        decode_record(moved)


def test_a_function_sees_exact_decimals(sandbox):
    content = b"[0.10, -0.0, -0.007, 100.5, 1e3, -1.5E-7, 12, 0.1234567890123456789012345678901234567890]"
    source = with_function("def f(pages): return repr([n * 1 for n in pages[0].json()])", **TEXT)
    assert observed(source, content, sandbox=sandbox).text.decode() == repr(
        json.loads(content, parse_float=Decimal)
    )


def test_reporters_with_other_evidence_get_the_same_random_numbers(sandbox):
    source = with_function("import random\ndef f(pages): return random.random()")
    one, other = (observed(source, 1, sandbox=sandbox, evidence=evidence) for evidence in (b"", b"quote"))
    assert one.record_id != other.record_id
    assert one.number == other.number > 0


def writes(result):
    return f"import os; os.write(1, {b'NoriaRe' + bytes([1]) + b'V' + values.encode(result)!r}); os._exit(0)"


@pytest.mark.parametrize(
    ("code", "reason", "words"),
    [
        ("def f(pages):\n    return {}['\x1bx']", extract.FUNCTION_FAILED, "line 2: KeyError"),
        ("def f(pages:", extract.FUNCTION_FAILED, "SyntaxError"),
        ("def g(pages): pass", extract.FUNCTION_FAILED, "defines no f"),
        ("def f(pages): return f(pages)", extract.FUNCTION_FAILED, "RecursionError"),
        ("import os; os._exit(3)", extract.FUNCTION_FAILED, "ended the interpreter"),
        ("while True: pass", extract.OUT_OF_FUEL, "300,000,000"),
        ("def f(pages): pass", extract.BAD_RESULT, "NoneType"),
        ("def f(pages): return float('nan')", extract.BAD_RESULT, "not a number"),
        ("def f(pages): return 2**191", extract.BAD_RESULT, "192 bits"),
        *(
            pytest.param(writes(result), extract.BAD_RESULT, "replaced", id="forged output")
            for result in (
                (2**191, 1.0),
                (b"text", None),
                ("own reason", ""),
                (extract.OUT_OF_FUEL, "x" * 5000),
            )
        ),
    ],
)
def test_a_hostile_function_gives_a_fixed_reason(sandbox, code, reason, words):
    reading = observed(with_function(code, fuel=300_000_000), 1, sandbox=sandbox)
    assert reading.error == reason.encode()
    assert words in reading.detail
    assert reading.detail.isprintable()


@pytest.mark.slow
def test_a_function_never_runs_on_the_host(sandbox, tmp_path):
    source = with_function(f"open({str(tmp_path / 'mark')!r}, 'w').close()\nf = len")
    reading = observed(source, 1, sandbox=sandbox)
    assert asyncio.run(replay(reading.record, source, b"", NOW, sandbox)).error == b"the function failed"
    assert not list(tmp_path.iterdir())
