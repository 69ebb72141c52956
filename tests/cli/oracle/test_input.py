"""What people type into the oracle's commands is read right or refused."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.cli.oracle.feed_options import Timing, feed_terms
from noria.cli.shared.quantities import parse_basis_points, parse_seconds, parse_value
from noria.oracle.terms import FeedTerms
from noria.primitives.errors import BadArgument
from noria.primitives.times import duration_seconds
from tests.cli.command import assert_one_line_error, noria_here


@pytest.mark.parametrize(
    ("text", "value"),
    [("2400", 240_000), (" -3.5\n", -350), ("+.50000", 50), ("2,400.10", 240_010), ("1,000,000", 10**8)],
)
def test_values_are_exact(text, value):
    assert parse_value(text, 2) == value


@pytest.mark.parametrize(
    "text",
    [
        "",
        "2,400",
        "2,5",
        "2.400,5",
        "1 000",
        "1_0",
        "1e3",
        "nan",
        "$5",
        "0x10",
        "1/2",
        "٣",
        "0.001",
        "9" * 60,
    ],
)
def test_doubtful_values_are_refused(text):
    with pytest.raises(BadArgument):
        parse_value(text, 2)


@given(st.text("0123456789.,+-%e smh_٣²\n", max_size=8))
def test_any_text_gives_a_number_or_a_refusal(text):
    for parse, detail in ((parse_value, 2), (parse_seconds, "--every"), (parse_basis_points, "--spread")):
        try:
            number = parse(text, detail)
        except BadArgument:
            continue
        assert (number == 0) == (not re.search("[1-9]", text))


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90s", 90), (".5h", 1800), ("1.1 h", 3960), ("0.7d", 60_480), (" 2  days\n", 172_800)],
)
def test_commands_and_executors_read_a_duration_alike(text, seconds):
    assert parse_seconds(text, "--every") == duration_seconds(text) == seconds


@pytest.mark.parametrize("text", ["10", "1M", "0s", "1.5s", "1.h", "-1s", "1w", "9" * 400 + "s"])
def test_doubtful_durations_are_refused(text):
    with pytest.raises(BadArgument, match="--every"):
        parse_seconds(text, "--every")


def test_the_default_terms_stay_because_addresses_depend_on_them():
    assert feed_terms(8, Timing()) == FeedTerms(10, 3600, 50, 7200, 500, 8)
    assert feed_terms(8, Timing(None, None, "1 %", 300), panel=True) == FeedTerms(60, 150, 100, 300, 500, 8)
    assert feed_terms(0, Timing(5400, None, "0", None)) == FeedTerms(5400, 5400, 0, 10_800, 500, 0)
    assert feed_terms(8, Timing(None, 5, None, None)) == FeedTerms(5, 5, 50, 125, 500, 8)


@pytest.mark.usefixtures("no_node")
@pytest.mark.parametrize(
    ("line", "word"),
    [
        ("feed A", "who signs"),
        ("feed A --panel --signer me", "who signs"),
        ("feed A --panel", "--fund"),
        ("feed A --panel --fund 50", "units"),
        ("feed A --signer me --fund 1NOR", "not paid"),
        ("feed A --signer bob", "--signer"),
        ("feed A --signer me --signer me", "twice"),
        ("feed A --signer me --every 10", "10s"),
        ("feed A --signer me --deviation 0.5", "0.5%"),
        ("feed A --signer me --heartbeat 2h --max-age 1h", "heartbeat"),
        ("feed 812 --signer me", "request"),
        ("feed https://api.test/price --signer me", "oracle new"),
        ("fund A 1,000NOR", "amount"),
        ("fund A 0NOR", "zero"),
        ("fund 0x12 1NOR", "WHO"),
        ("claim --to 0x" + "00" * 20, "lost"),
        ("ask 0x12", "name"),
        ("verify 1 --round 2", "only a feed"),
    ],
)
def test_bad_arguments_are_refused_before_a_node_is_asked(capsys, line, word):
    assert_one_line_error(noria_here(capsys, "oracle", *line.split()), 2, word)
