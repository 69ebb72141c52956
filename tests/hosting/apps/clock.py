"""Reports what local time gives in the zone of the query. It also runs in an ordinary process."""

import calendar
import json
import logging
import os
import random
import sqlite3
import sys
import time
from datetime import UTC, date, datetime
from email.utils import formatdate
from time import localtime, strftime
from urllib.parse import unquote

FORMAT = "%Y-%m-%d %H:%M:%S %Z %z|%c|%k %l %P %^a %-d %%Z %Q"
early = sqlite3.connect(":memory:")


class Derived(datetime):
    pass


class Formatter(logging.Formatter):
    converter = time.localtime


def changes(year):
    """Yield the seconds at which the offset changes."""
    start = calendar.timegm((year, 1, 1, 0, 0, 0))
    for low in range(start, start + 365 * 86400, 7 * 86400):
        high = low + 7 * 86400
        if localtime(low).tm_gmtoff != localtime(high).tm_gmtoff:
            while high - low > 1:
                middle = (low + high) // 2
                same = localtime(middle).tm_gmtoff == localtime(low).tm_gmtoff
                low, high = (middle, high) if same else (low, middle)
            yield high


def at(seconds):
    fields = localtime(seconds)
    naive = datetime.fromtimestamp(seconds + 0.25)
    # This may lie in a gap.
    wall = datetime(*time.gmtime(seconds + localtime(seconds - 86400).tm_gmtoff)[:6])
    record = logging.makeLogRecord({"created": seconds, "msecs": 0})
    queries = (
        "datetime(?1, 'unixepoch', 'localtime'), strftime('%H', ?1, 'unixepoch', '+1 hour', 'LocalTime')"
    )
    return {
        "localtime": [*fields, fields.tm_zone, fields.tm_gmtoff, time.ctime(seconds)],
        "strftime": [strftime(FORMAT, fields), strftime("%Z %s", tuple(fields)), naive.strftime("%Z%z %H")],
        "mktime": [time.mktime(fields), time.mktime((*fields[:2], fields[2] + 40, 12, 0, -1, 0, 0, -1))],
        "isdst": [time.mktime((*fields[:8], flag)) for flag in (0, 1) if time.daylight],
        "naive": [repr(naive), naive.timestamp(), str(date.fromtimestamp(seconds))],
        "aware": [repr(naive.astimezone()), repr(datetime.fromtimestamp(seconds, UTC).astimezone())],
        "wall": [wall.timestamp(), wall.replace(fold=1).timestamp()],
        "derived": [type(Derived.now()).__name__, Derived.fromtimestamp(seconds).isoformat()],
        "logging": [logging.Formatter().formatTime(record), Formatter().formatTime(record)],
        "email": formatdate(seconds, localtime=True),
        "sqlite": early.execute(
            f"select {queries}, date(?2, 'utc'), time(?2, 'utc')", [seconds, str(naive)]
        ).fetchone(),
    }


def report(zone, samples):
    os.environ["TZ"] = zone
    time.tzset()
    chance = random.Random(zone)
    moments = [chance.randrange(1_690_000_000, 1_760_000_000) for _ in range(samples)]
    moments += [change + step for change in changes(2024) for step in (-1801, -1, 0, 1799, 3600)]
    (stored,) = sqlite3.connect(":memory:").execute("select datetime('now', 'localtime')").fetchone()
    nows = [datetime.now(), datetime.today(), datetime.fromisoformat(stored)]
    nows.append(datetime.strptime(time.asctime(), "%c"))
    return {
        "constants": [time.tzname, time.timezone, time.altzone, time.daylight],
        "now": [round((now - datetime.now(UTC).replace(tzinfo=None)).total_seconds() / 900) for now in nows],
        "today": datetime.now().date() <= date.today() <= datetime.now().date(),
        **{str(moment): at(moment) for moment in moments},
    }


def app(environ, start_response):
    start_response("200 OK", [])
    if environ["PATH_INFO"] == "/":
        return [strftime("%Z").encode()]
    return [json.dumps(report(unquote(environ["QUERY_STRING"]), int(environ["PATH_INFO"][1:]))).encode()]


if __name__ == "__main__":
    print(json.dumps({zone: report(zone, int(sys.argv[1])) for zone in sys.argv[2:]}))
