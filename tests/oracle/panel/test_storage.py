"""The signing guard and the record store."""

import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.oracle.observation import Observation
from noria.oracle.panel import guard as guard_module
from noria.oracle.panel.guard import KEEP_SECONDS, SigningGuard, UnsafeToSign
from noria.oracle.panel.records import ROW_BYTES, RecordStore
from noria.oracle.panel.storage import ReporterStorageError
from noria.primitives.keys import PrivateKey
from noria.work.units.ids import blob_id
from tests.cases import CASES

KEY = PrivateKey(b"k" * 32)
SIGN_AND_DIE = """
import os, pathlib, sys
from noria.oracle.panel.guard import Observation, PrivateKey, SigningGuard
guard = SigningGuard(pathlib.Path(sys.argv[1]), bytes(32), 0)
guard.sign(PrivateKey(b"k" * 32), Observation(bytes(32), 100, 7))
os.kill(os.getpid(), 9)
"""


def opened(folder, now=0):
    return closing(SigningGuard(Path(folder) / "signed", bytes(32), now))


def sign(guard, time, value):
    return guard.sign(KEY, Observation(bytes(32), time, value)).signed.value


@pytest.mark.slow
def test_a_signature_survives_kill_9_and_a_clock_that_went_back(tmp_path):
    process = subprocess.run([sys.executable, "-c", SIGN_AND_DIE, tmp_path / "signed"], check=False)
    assert process.returncode == -signal.SIGKILL
    with opened(tmp_path, now=50) as guard:
        assert (sign(guard, 100, 8), sign(guard, 101, 8)) == (7, 8)


@pytest.mark.long
@settings(max_examples=20 * CASES, deadline=None)
@given(st.lists(st.lists(st.sampled_from([5, 6, 7, 8, KEEP_SECONDS + 7, 10**9]), min_size=3), max_size=3))
def test_no_order_of_times_and_restarts_gives_two_values(runs):
    signed, values = {}, iter(range(10**6))
    with tempfile.TemporaryDirectory() as folder, patch.object(guard_module, "STATEMENTS_MAX", 2):
        for times in runs:
            with opened(folder) as guard:
                for time in times:
                    with suppress(UnsafeToSign):
                        value = sign(guard, time, next(values))
                        assert signed.setdefault(time, value) == value
    assert bool(signed) == bool(runs)


def test_threads_and_connections_agree_on_one_value(tmp_path):
    with opened(tmp_path) as one, opened(tmp_path) as other, ThreadPoolExecutor(4) as threads:
        assert len(set(threads.map(sign, [one, other] * 4, [9] * 8, range(8)))) == 1


@pytest.mark.parametrize("starts", [(100,), (0, 100), (100, 0)], ids=["lost", "old copy", "lost, clock back"])
def test_a_file_with_gaps_signs_nothing_before_the_start(tmp_path, starts):
    with opened(tmp_path, starts[0]), opened(tmp_path, starts[-1]) as guard:
        with pytest.raises(UnsafeToSign):
            sign(guard, 101, 1)
        assert sign(guard, 102, 1) == 1


def test_a_clock_that_leapt_ahead_closes_only_the_forgotten_times(tmp_path):
    with opened(tmp_path) as guard:
        sign(guard, 100, 1)
        sign(guard, 10**9, 1)
        with pytest.raises(UnsafeToSign):
            sign(guard, 100, 2)
        assert sign(guard, 101, 2) == 2


def test_a_damaged_file_is_refused(tmp_path):
    (tmp_path / "signed").write_bytes(b"damaged" * 1_000)
    with pytest.raises(ReporterStorageError, match="signed cannot be used"):
        opened(tmp_path)


def test_a_full_store_deletes_the_oldest_and_leaves_half_to_the_feeds(tmp_path):
    records = [bytes([number]) * (1_000 - ROW_BYTES) for number in range(10)]
    for part, of_request in ((records[:4], False), (records[4:], True)):
        with closing(RecordStore(tmp_path / "records", 4_000, lambda: 0)) as store:
            for record in part:
                store.add(record, of_request=of_request)
                store.add(record, of_request=of_request)
            kept = [record[0] for record in records if store.find(blob_id(record)) == record]
    assert kept == [2, 3, 8, 9]


def test_records_last_a_day(tmp_path):
    now = 0
    with closing(RecordStore(tmp_path / "records", 1 << 20, lambda: now)) as store:
        store.add(b"old", of_request=True)
        for expected in (b"old", None):
            now += 86_400
            store.add(b"new", of_request=True)
            assert store.find(blob_id(b"old")) == expected
