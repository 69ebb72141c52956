"""What a call and a dishonest machine can do to the other calls of a unit."""

import base64
import time
from concurrent.futures import wait

import pytest
from msgspec.structs import replace

from noria import MalformedResult, OutOfFuel
from noria.jail.protocol import joined
from noria.jail.protocol.joined import LINE_START, pack_earlier
from noria.primitives.system.limits import total_cores
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id
from tests.native.joining.pauses import CALLS, FOREVER, pause, submit_together, warm_executor
from tests.native.joining.programs import WAIT_SECONDS, until
from tests.native.joining.settings import calls_seem_short as calls_seem_short

pytestmark = pytest.mark.long


@pytest.fixture
def patient_machine(monkeypatch):
    """Let a unit's calls follow each other on a busy machine too."""
    monkeypatch.setattr(joined, "START_SECONDS", 2.0)


@pytest.mark.skipif(total_cores() < 2, reason="the other calls need a second core")
@pytest.mark.usefixtures("patient_machine")
def test_the_calls_before_and_behind_an_endless_one_end_while_it_runs():
    with warm_executor(2) as executor:
        futures = submit_together(executor, {5: FOREVER})
        endless = futures.pop(5)
        assert [future.result(WAIT_SECONDS)[0] for future in futures] == [*range(5), *range(6, CALLS)]
        until(lambda: endless.log == "waiting\n")
        assert endless.running()
        # Only a call that has shared the endless one's unit is free.
        assert futures[4].fuel == 0


@pytest.mark.usefixtures("patient_machine")
def test_a_call_has_its_whole_time_limit_after_its_neighbours():
    with warm_executor(1, time_limit=3) as executor:
        futures = submit_together(executor, {3: 0.3, 4: 0.3, 5: FOREVER})
        assert isinstance(futures[5].exception(WAIT_SECONDS), OutOfFuel)
        assert time.monotonic() - futures[4].result()[1] >= 2.99
        assert futures[4].settled.unit_id == futures[5].settled.unit_id
        assert futures[-1].result(WAIT_SECONDS)[0] == CALLS - 1


def with_file(outcome):
    end = 4 + int.from_bytes(outcome.output[:4], "little")
    folder = Folder([Entry("planted.txt", 1, (blob_id(b"x"),))])
    return replace(outcome, output=outcome.output[:end] + folder.manifest)


def each(change):
    return lambda outcomes: pack_earlier([change(outcome) for outcome in outcomes])


FORGERIES = {
    "no-base64": lambda outcomes: LINE_START + b"?!\n",
    "no-list": lambda outcomes: LINE_START + base64.b64encode(b"\xc1") + b"\n",
    "too-many": lambda outcomes: pack_earlier(outcomes[:1] * 70),
    "no-time": each(lambda outcome: replace(outcome, milliseconds=-1)),
    "no-output": each(lambda outcome: replace(outcome, output=b"")),
    "cut-output": each(lambda outcome: replace(outcome, output=outcome.output[:9])),
    "a-file": each(with_file),
}


def forge(monkeypatch, forgery):
    monkeypatch.setattr(
        joined, "pack_earlier", lambda outcomes: (forgery if outcomes else pack_earlier)(outcomes)
    )


@pytest.mark.usefixtures("patient_machine")
@pytest.mark.parametrize("name", FORGERIES)
def test_forged_outcomes_give_named_errors_and_no_wrong_value_or_file(name, tmp_path, monkeypatch):
    with warm_executor(1, output=tmp_path / "out") as executor:
        forge(monkeypatch, FORGERIES[name])
        futures = submit_together(executor, {})
        assert not wait(futures, WAIT_SECONDS).not_done
        assert {type(future.exception()) for future in futures} == {type(None), MalformedResult}
        assert all(future.exception() or future.result()[0] == at for at, future in enumerate(futures))
        assert executor.submit(pause, 7).result(WAIT_SECONDS)[0] == 7
    assert not list(tmp_path.rglob("planted*"))


@pytest.mark.usefixtures("patient_machine")
def test_forged_times_do_not_raise_the_total_fuel(monkeypatch):
    with warm_executor(1) as executor:
        before = executor.stats()
        forge(monkeypatch, each(lambda outcome: replace(outcome, milliseconds=2**32)))
        futures = submit_together(executor, {})
        assert not wait(futures, WAIT_SECONDS).not_done
        after = executor.stats()
    assert after.done - before.done < CALLS
    assert min(future.fuel for future in futures) >= 0
    assert sum(future.fuel for future in futures) == after.fuel - before.fuel
