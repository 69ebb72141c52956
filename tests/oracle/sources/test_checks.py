"""The warnings about a source that gives a value."""

from datetime import UTC, datetime

import pytest
from hypothesis import given

from noria.oracle.sources.checks import find_mistakes
from noria.oracle.sources.trial import exposed_secrets
from tests.oracle.sources.making import NOW, json_values, observed, with_paths


def mistakes(source, *pages, **more):
    return find_mistakes(source, observed(source, *pages, **more), NOW)


@pytest.mark.parametrize(
    ("path", "page", "words"),
    [
        ("$.p", {"p": 1.2e-9}, "8 decimals round 1.2e-09 to 0"),
        ("$.p", {"p": "300012000000", "expo": -8}, "scaled already"),
        ("$.p", {"p": 3 * 10**21}, "scaled already"),
        ("$.price_cents", {"price_cents": 300012}, "smallest unit"),
        ("$.p", {"p": 0}, "the value is 0"),
        ("$[0]", [NOW * 1000, 3000], "timestamp"),
        ("$.tradeId", {"tradeId": 81234}, "identifier"),
        ("$.priceChangePercent", {"priceChangePercent": "1.2"}, "ratio"),
        ("$.p", {"symbol": "ETHBTC", "p": 0.05}, "in BTC, but the title says USD"),
        ("$.ethereum.eur", {"ethereum": {"eur": 2800, "usd": 3000}}, "in EUR"),
        ("$.d.p", {"time": NOW, "d": {"p": 3, "lastUpdated": NOW - 3 * 86_400}}, "is 3 days old"),
        ("$.d.p", {"updated_at": "2027-01-15T03:00:00Z", "d": {"p": 3}}, "is 5 hours old"),
    ],
)
def test_each_mistake_gets_one_warning(path, page, words):
    (warning,) = mistakes(with_paths(path), page)
    assert words in warning


def test_a_ratio_of_two_coins_is_not_a_price_in_dollars():
    (warning,) = mistakes(with_paths("$", tail="cbETH-ETH", title="cbETH in US dollars"), 1.12)
    assert "seems to be in ETH" in warning


@pytest.mark.parametrize(
    ("title", "path", "page"),
    [
        ("ETH/USD", "$.bid", {"symbol": "ETHUSDT", "bid": "3000.123456789", "openTime": NOW - 86_400}),
        ("Ether in US dollars", "$.last", {"name": "Ethereum", "last": 3000, "timestamp": NOW - 5}),
        ("Euro in yen", "$.rates.JPY", {"base": "EUR", "date": "2027-01-14", "rates": {"JPY": 161.2}}),
        ("Time of arrival", "$.eta", {"eta": NOW + 600}),
        ("Daily change in percent", "$.change", {"change": -1.5}),
    ],
)
def test_a_sound_source_gets_no_warning(title, path, page):
    assert mistakes(with_paths(path, title=title), page) == []


@pytest.mark.parametrize(
    ("third", "words"),
    [
        (300_100, "the factor is 100"),
        (0.000333, "inverse"),
        (2700, "same unit"),
        ({}, "page 3 does not count"),
    ],
)
def test_a_page_that_the_median_hides_is_reported(third, words):
    (warning,) = mistakes(with_paths("$", "$", "$"), 3000, 3001, third)
    assert words in warning


@pytest.mark.parametrize("header", [{"age": 900}, {"date": NOW - 900}])
def test_a_cached_page_is_stale(header):
    (warning,) = mistakes(with_paths("$"), 1, **header)
    assert "15 minutes old" in warning


def test_a_secret_is_reported_without_its_value():
    (warning,) = exposed_secrets(with_paths("$", tail="p?token=ETH&apiKey=hunter2"))
    assert "apiKey" in warning
    assert "hunter2" not in warning


@pytest.mark.long
@given(json_values, json_values)
def test_any_neighbours_give_printable_warnings(time, scale):
    found = mistakes(with_paths("$.p"), {"p": 0, "time\x1b": time, "expo": scale})
    assert found
    assert all(warning.isprintable() for warning in found)


def series(time):
    """Return the paths and pages of charts and candles whose newest point has this time."""
    times = [time - 120, time - 60, time]
    texts = [datetime.fromtimestamp(each, UTC).isoformat() for each in times]
    return [
        ("$.prices[-1][1]", {"time": NOW, "prices": [[each * 1000, 5] for each in times]}),
        ("$[0][4]", [[each, 4, 6, 5, 5, 1_500_000_000] for each in reversed(times)][:1]),
        (
            "$[-1][4]",
            [[each * 1000, "4", "6", "5", "5", "3500000000.5", each * 1000 + 59_999] for each in times],
        ),
        ("$[-1][0]", [["5", "0.1", each + 0.25, "b"] for each in times]),
        ("$[2][0]", [[5, each] for each in texts]),
        ("$.value[1]", {"value": [str(time), "5"]}),
        ("$.results[0].c", {"results": [{"t": time * 1000, "c": 5}]}),
        ("$[-1].close", [{"start": str(each), "close": 5} for each in times]),
        ("$.c[-1]", {"t": times, "c": [5, 5, 5]}),
        ("$.quote[0].close[2]", {"timestamp": texts, "quote": [{"close": [5, 5, 5]}]}),
        (f"$.days['{texts[2]}'].close", {"days": {each: {"close": 5} for each in texts}}),
    ]


@pytest.mark.parametrize("form", range(len(series(NOW))))
def test_the_time_of_a_point_in_a_series_counts(form):
    path, page = series(NOW - 3 * 86_400 - 600)[form]
    (warning,) = mistakes(with_paths(path), page)
    assert "is 3 days old" in warning
    path, page = series(NOW - 60)[form]
    assert mistakes(with_paths(path), page) == []


def test_only_the_newest_daily_candle_is_still_open():
    candles = [[NOW - 72_000 - days * 86_400, 4, 6, 5, 5] for days in range(9)]
    assert mistakes(with_paths("$[0][4]"), candles) == []
    assert "8 days old" in mistakes(with_paths("$[-1][4]"), candles)[0]


@pytest.mark.parametrize(
    ("path", "page"),
    [
        ("$[0][0]", [[5, 1_500_000_000], [4, 1_100_000_000], [3, 1_600_000_000]]),
        ("$[0]", [5, 1_500_000_000.5]),
        ("$[0]", [1_500_000_000, 1_400_000_000, 1_300_000_000]),
        ("$[0].p", [{"p": 5, "cap": 1_500_000_000}, {"p": 4, "cap": 1_400_000_000}]),
        ("$['1500000000']", {"1500000000": 5}),
    ],
)
def test_a_volume_or_an_id_is_not_a_time(path, page):
    assert mistakes(with_paths(path), page) == []


@pytest.mark.long
@given(json_values, json_values, json_values)
def test_any_series_gives_printable_warnings(row, cell, column):
    for path in ("$.s[1][1]", "$.o[1].p"):
        page = {"t": column, "s": [row, [cell, 5, NOW]], "o": [row, {"t": cell, "p": 5}]}
        assert all(warning.isprintable() for warning in mistakes(with_paths(path), page))
