"""The nonces and acknowledgements of resumed native units, with a jail that keeps results like a miner."""

from concurrent.futures import CancelledError
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from noria import NativeExecutor, RunChanged
from noria.jail.protocol.calls import split_input
from noria.native.local import LocalJob
from tests.native.jails import require_jail

pytestmark = pytest.mark.long

STEP = 1


@dataclass(frozen=True)
class Named:
    number: int
    name: str = "a text that the hash ignores"

    def __hash__(self):
        return self.number


def listed(members):
    return list(members)


@dataclass
class Metres:
    value: int


@dataclass
class Feet:
    value: int


def measure():
    return Metres(STEP), Feet(STEP), "a rare text"


def convert():
    return Feet(3)


@dataclass
class Miner:
    is_away: bool = False
    kept: dict = field(default_factory=dict)
    withdrawn: list = field(default_factory=list)
    was_flushed: list = field(default_factory=list)

    def release(self):
        self.was_flushed.append(b"a rare text" in Path("run/.noria-resume/results").read_bytes())

    def prepaid(self, *functions, **options):
        with NativeExecutor.local(1, resume="run", **options) as executor:
            executor._backend.calls.run.withdraw = self.withdrawn.append
            return [executor.submit(function) for function in functions][-1]


@pytest.fixture
def miner(monkeypatch):
    require_jail()
    miner = Miner()
    run = LocalJob._run

    def run_once(job, unit, *rest):
        nonce = split_input(unit.parts[0].data)[0].nonce
        result = miner.kept.setdefault(nonce, run(job, unit, *rest))
        if miner.is_away:
            raise CancelledError
        return replace(result, release=miner.release)

    monkeypatch.setattr(LocalJob, "_run", run_once)
    return miner


def test_a_result_of_an_earlier_input_keeps_its_classes_and_is_flushed_before_its_release(miner):
    miner.is_away = True
    miner.prepaid(convert, measure)
    miner.is_away = False
    assert miner.prepaid(measure).result() == measure()
    again = miner.prepaid(measure)
    assert (again.is_reused, again.result()) == (True, measure())
    assert (len(miner.kept), miner.was_flushed) == (2, [True])


@pytest.mark.parametrize(("changed", "value"), [("keep", 1), ("rerun", 2)])
def test_a_prepaid_call_of_a_changed_function_is_kept_or_withdrawn(miner, monkeypatch, changed, value):
    miner.is_away = True
    miner.prepaid(measure)
    miner.is_away = False
    (nonce,) = miner.kept
    monkeypatch.setitem(globals(), "STEP", 2)
    with pytest.raises(RunChanged, match="STEP"):
        miner.prepaid(measure)
    assert miner.prepaid(measure, changed=changed).result()[0] == Metres(value)
    assert miner.withdrawn == [nonce] * (changed == "rerun")
    assert miner.prepaid(measure, changed="rerun").result()[0] == Metres(2)


def test_prepaid_calls_are_not_paid_again_in_other_chunks(miner):
    def run(chunksize):
        with NativeExecutor.local(1, resume="run") as executor:
            executor._backend.calls.run.withdraw = miner.withdrawn.append
            return list(executor.map(abs, [1, 2], chunksize=chunksize))

    miner.is_away = True
    with pytest.raises(CancelledError):
        run(2)
    miner.is_away = False
    with pytest.raises(RunChanged, match="other chunks"):
        run(1)
    assert (run(2), len(miner.kept)) == ([1, 2], 1)


def test_a_prepaid_call_that_got_a_set_in_another_order_is_used_only_on_request(miner):
    def run(*numbers, **options):
        with NativeExecutor.local(1, resume="run", **options) as executor:
            executor._backend.calls.run.withdraw = miner.withdrawn.append
            return executor.submit(listed, set(map(Named, numbers)))

    miner.is_away = True
    run(0, 8)
    miner.is_away = False
    with pytest.raises(RunChanged, match="another order"):
        run(8, 0)
    assert [one.number for one in run(8, 0, changed="rerun").result()] == [8, 0]
    assert len(miner.withdrawn) == 1
