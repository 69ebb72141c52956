"""Joined calls on a real node."""

import json
import queue
import re
import time
from concurrent.futures import InvalidStateError, wait

import pytest

from noria import NativeExecutor
from noria.client.receipt_files import verify_receipt_file
from noria.work.units.receipts import Status
from tests.cli.command import noria
from tests.native.jails import require_jail
from tests.native.joining import cases
from tests.node.networks import wait_for

pytestmark = pytest.mark.long


@pytest.fixture
def executor(tmp_path, monkeypatch):
    require_jail()
    for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_NODE"):
        monkeypatch.setenv(name, str(tmp_path / name))
    # Beside other tests, a jail with a lower priority would starve, and no call would be short.
    monkeypatch.setenv("NORIA_NICENESS", "0")
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    try:
        up = noria(
            "network", "up", "--native", "--nodes", "2", "--units", "1", "--dir", tmp_path / "NORIA_NODE"
        )
        assert up.returncode == 0, up
        with NativeExecutor("500 NOR", memory="256 MiB", time_limit="5m", output="out", logs=False) as made:
            yield made
    finally:
        noria("network", "down", "--dir", tmp_path / "NORIA_NODE")


def check_journal(executor):
    """Check that the commands show each joined call's line, and count calls."""
    before = executor.stats()
    futures = [executor.submit(print, "checked", number) for number in range(200)]
    assert not wait(futures, cases.WAIT).not_done
    assert executor.stats().units - before.units < 200

    def row():
        (listed,) = json.loads(noria("job", "list", "--json").stdout)["jobs"]
        return listed if listed["calls_done"] == before.calls + 200 else None

    calls = wait_for("the journal", row, cases.WAIT)["calls"]
    assert calls == before.calls + 200
    assert f"calls:      {calls} of {calls} have" in noria("job", "show").stdout
    assert sorted(map(int, re.findall(r"checked (\d+)", noria("job", "logs").stdout))) == list(range(200))


def test_joined_calls_keep_their_outcomes_and_share_exactly_what_was_paid(executor, tmp_path):
    while sum(place.done > 0 for place in executor.stats().places) < 2:
        list(executor.map(time.sleep, [0.05] * 8, chunksize=1, timeout=cases.WAIT))
    futures, _, _ = cases.own_outcomes(executor)
    receipts = [future.receipt for future in futures]
    prices = {receipt.unit_id: receipt.replicas[0].price for receipt in receipts}
    assert sum(future.cost for future in futures) == sum(prices.values()) > 0
    assert [(one.cost, one.fuel) for one in receipts] == [(one.cost, one.fuel) for one in futures]
    assert [at for at, receipt in enumerate(receipts) if receipt.status != Status.OK] == [20]
    joined = next(future for future in futures if future.payment)
    joined.receipt.save(tmp_path / "receipt.json")
    assert verify_receipt_file(tmp_path / "receipt.json").replicas
    cases.own_files(executor)
    check_journal(executor)
    cases.prove_short(executor)
    read = queue.SimpleQueue()
    with executor._backend._joiner.lock:
        for future in cases.submit_all(executor, {15: "slow"}):
            future.add_done_callback(lambda ended: read.put(ended.receipt))
    assert all(read.get(timeout=cases.WAIT).replicas for _ in range(60))
    for future in cases.long_call(executor):
        if future.cost:
            assert future.receipt.replicas
        else:
            with pytest.raises(InvalidStateError, match="was free"):
                future.receipt.save(tmp_path / "receipt.json")
