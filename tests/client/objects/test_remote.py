"""A call's object returns as a `Remote`, which only a sandbox opens."""

import copy
import pickle
import pprint
import random
import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path, PurePosixPath
from typing import Any

import numpy as np
import pytest

from noria import (
    CannotLoad,
    Executor,
    LocalExecutor,
    MalformedResult,
    Remote,
    RepeatedRandomNumbers,
    UnencodableValue,
)
from noria.client import remote as remotes
from noria.client.calls import PreparedFunction
from noria.client.returned_objects import ReturnedObjects
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.capture.pickled import Pickle
from noria.functions.captured import SCIENCE, capture
from noria.functions.preludes.objects import may_return_objects, with_pickles
from noria.work.guest.container import OUTPUT_MAGIC, Raised, pack_raised
from noria.work.guest.encoder import encode
from noria.work.science_patches.intent import marks
from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.client import network_world
from tests.client import object_tasks as tasks
from tests.client.object_tasks import Ledger
from tests.client.runtime import python_runtime

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def executor() -> Iterator[LocalExecutor]:
    with LocalExecutor(1, runtime=python_runtime(), progress=False) as made:
        yield made
    remotes._SANDBOXES.close()


@pytest.fixture(scope="module")
def ledger(executor: LocalExecutor) -> Any:
    """An object whose executor has closed."""
    with LocalExecutor(1, progress=False) as closed:
        return closed.submit(Ledger, 1, 2, 3).result()


@pytest.mark.long
def test_attributes_calls_and_protocols_run_in_the_sandbox(ledger: Any) -> None:
    assert re.fullmatch(r"<Remote Ledger, \d+ bytes>", repr(ledger))
    assert (ledger.entries, ledger.read("4 5", name=2)) == ([1, 2, 3], [8, 10])
    assert (len(ledger), ledger[-1], list(ledger), next(ledger.doubled())) == (3, 3, [1, 2, 3], 2)
    assert (bool(ledger), 2 in ledger, 9 in ledger, 10 - ledger) == (True, True, False, 4)
    assert ledger.pattern.findall("a1") == ["1"]
    assert not hasattr(ledger, "missing")
    with pytest.raises(TypeError, match="unsupported operand"):
        ledger + 1


@pytest.mark.long
def test_texts_are_safe_to_print(ledger: Any, capsys: pytest.CaptureFixture[str]) -> None:
    assert str(ledger) == f"{ledger}" == r"\x1b[2Ja ledger"
    ledger.show()
    assert capsys.readouterr().out == "\\x1b[2Jtotal 6\n"
    assert repr(Remote(Pickle("a>\x1b[2J", bytes(48_000), (), "python", ()))) == "<Remote object, 48 kB>"


def test_equality_is_right_or_refused(ledger: Any) -> None:
    assert (ledger == ledger, ledger == 1, ledger != 1) == (True, False, True)
    twin = pickle.loads(pickle.dumps(ledger))
    with pytest.raises(TypeError, match="compares by identity"):
        assert ledger != twin
    assert ledger.pattern == re.compile(r"\d+")
    with pytest.raises(TypeError, match="unhashable"):
        hash(ledger)


@pytest.mark.long
@pytest.mark.parametrize(
    "change",
    [
        lambda ledger: ledger.add(4),
        lambda ledger: ledger.take(),
        lambda ledger: ledger.__setitem__(0, 4),
        lambda ledger: setattr(ledger, "entries", []),
    ],
)
def test_a_change_is_refused(ledger: Any, change: Any) -> None:
    with pytest.raises(TypeError, match="a Remote cannot change"):
        change(ledger)


def test_a_written_file_is_not_lost_silently(ledger: Any) -> None:
    with pytest.raises(OSError, match=r"ledger\.txt"):
        ledger.save()


@pytest.mark.long
def test_only_load_unpickles(executor: LocalExecutor, tmp_path: Path) -> None:
    folder = tmp_path / "opened"
    trap = executor.submit(tasks.trap, str(folder)).result()
    copies = [copy.copy(trap), copy.deepcopy([trap])[0], pickle.loads(pickle.dumps(trap))]
    assert pprint.pformat(copies).count("<Remote partial") == 3
    assert not any(hasattr(trap, name) for name in ("_repr_html_", "__array_interface__", "__fspath__"))
    with pytest.raises(TypeError, match="is no array"):
        np.asarray(trap)
    for use in (str, lambda one: one == 1, lambda one: executor.submit(bool, [one]).result()):
        with pytest.raises(OSError, match="Errno"):
            use(trap)
    assert not folder.exists()
    copies[-1].load()
    assert folder.is_dir()


def test_a_saved_object_works_and_loads_as_the_users_class(ledger: Any) -> None:
    restored = pickle.loads(pickle.dumps(ledger))
    assert restored.read("7") == [7]
    assert (type(restored.load()), restored.load().entries) == (Ledger, [1, 2, 3])


@pytest.mark.parametrize(
    ("data", "text"), [(b"cno_such_package\nModel\n.", "install the same"), (b"\x80\x05K", "32-bit")]
)
def test_load_explains_a_failure(data: bytes, text: str) -> None:
    with pytest.raises(CannotLoad, match=text):
        Remote(Pickle("Model", data, (), "python", ())).load()


@pytest.mark.long
def test_it_travels_as_an_argument_a_global_and_a_method(executor: LocalExecutor, ledger: Any) -> None:
    assert executor.submit(lambda given: type(given["a"][0]) is Ledger, {"a": [ledger]}).result()
    assert executor.submit(lambda: ledger.take()).result() == 3
    assert list(executor.map(ledger.read, ["1", "2"], chunksize=2)) == [[1], [2]]
    assert executor.submit(len, executor.submit(Ledger, 5, 6)).result() == 2


def test_containers_keep_their_other_parts(executor: LocalExecutor) -> None:
    first, score, table, report, pair, keyed = executor.submit(tasks.containers).result()
    assert (score, table["all"][1], report.score, pair.score) == (0.5, "text", 0.25, 0.75)
    assert {type(one) for one in (first, table["all"][0], report.ledger, pair.ledger, keyed)} == {Remote}
    assert (type(report), type(pair), keyed.values()) == (tasks.Report, tasks.Pair, [1])


def test_cycles_subclasses_and_closures_return_whole(executor: LocalExecutor) -> None:
    one, ring = executor.submit(tasks.ring).result()
    loaded = ring.load()
    assert (one, loaded[0], loaded[1] is loaded) == (1, 7, True)
    history = executor.submit(tasks.history).result().load()
    assert (list(history), history.maxlen, history.label) == ([1, 2], 5, "kept")
    adder = executor.submit(tasks.adder, 3).result()
    assert (adder(1), adder.load()(1, times=3)) == (8, 12)


@pytest.mark.long
def test_a_path_is_only_a_name(executor: LocalExecutor, ledger: Any) -> None:
    assert type(ledger.home()) is PurePosixPath
    assert [*map(type, executor.submit(lambda: [Path("a"), PurePosixPath("b")]).result())] == [
        PurePosixPath
    ] * 2
    assert type(executor.submit(lambda: {Ledger(): Path("a")}).result().load().popitem()[1]) is PurePosixPath


@pytest.mark.parametrize(
    ("function", "text", "units"),
    [
        (lambda: (number for number in range(3)), "generator do not travel; turn it into a list", 1),
        (lambda: [Ledger(), map(abs, [1])], r"result\[1\].*turn it into a list", 2),
        (tasks.with_generator, r"result\[1\].*Ledger cannot be pickled.*generator", 2),
        (tasks.local_instance, "define it outside the function", 2),
    ],
)
def test_other_values_keep_a_clear_error(
    executor: LocalExecutor, function: Any, text: str, units: int
) -> None:
    before = executor.stats().units
    with pytest.raises(UnencodableValue, match=text):
        executor.submit(function).result()
    assert executor.stats().units - before == units


@pytest.mark.long
def test_a_function_runs_twice_only_once_and_keeps_its_random_numbers() -> None:
    def draw(is_object: bool) -> Any:
        number = random.random()
        print(number)
        return number, Ledger() if is_object else None

    with LocalExecutor(1, progress=False, seed=7) as executor:
        (first, _), units = executor.submit(draw, True).result(), executor.stats().units
        assert executor.submit(draw, True).result()[0] != first
        assert (units, executor.stats().units) == (2, 3)
    with LocalExecutor(1, progress=False, seed=7) as executor:
        assert executor.submit(draw, True).result()[0] == first


class Slotted:
    __slots__ = ("ledger",)

    def __init__(self) -> None:
        self.ledger = Ledger(1)


class Listed(list[Ledger]):
    def __init__(self) -> None:
        self.ledger = Ledger(1)
        self.append(self.ledger)


@pytest.mark.long
@pytest.mark.parametrize("kind", [Slotted, Listed])
def test_an_object_with_slots_or_a_builtin_base_gets_a_second_attempt(
    executor: LocalExecutor, kind: Any
) -> None:
    assert executor.submit(kind).result().ledger.entries == [1]


def test_calls_that_share_a_returned_generator_get_a_warning() -> None:
    with LocalExecutor(1, progress=False) as executor:
        sample = executor.submit(lambda: random.Random(1).sample).result()
        with pytest.warns(RepeatedRandomNumbers):
            list(executor.map(sample, ["ab", "cd"], [1, 1]))


def test_other_calls_carry_no_code_for_pickles() -> None:
    objects = ReturnedObjects((), trusts=False)
    for function in (abs, Ledger, lambda: np.random.default_rng().random()):
        call = PreparedFunction(function, RuntimeChoice(None, ())).call(())
        assert not objects.prepare("f", call, has_folder=False)[0].has_pickles
    assert may_return_objects(capture(lambda model: model.fit()).call((1,)))


def test_the_added_code_does_not_look_like_a_use_of_positions() -> None:
    call = capture(abs, SCIENCE).call((1,))
    assert marks(with_pickles(call).pieces[-1], ()) == marks(call.pieces[-1], ())


def test_a_confidential_call_is_never_repeated() -> None:
    refusal = Raised("noria:UnencodableValue", "result cannot be encoded: no form", None, None, (), "")
    outcome, call = Outcome(Status.OK, pack_raised(refusal), b"", 0, 0), capture(abs).call((1,))
    for is_confidential in (False, True):
        objects = ReturnedObjects((), trusts=False, is_confidential=is_confidential)
        second = objects.prepare("f", call, has_folder=False)[1].again(outcome, call.archive)
        assert second == (None if is_confidential else with_pickles(call).archive)
    objects = ReturnedObjects((), trusts=False, is_confidential=True)
    assert objects.prepare("f", capture(Ledger).call(()), has_folder=False)[0].has_pickles


def forged(*parts: object) -> bytes:
    return b"x\x0cnoria.object" + encode(parts)[2:]


@pytest.mark.parametrize(
    ("value", "has_pickles"),
    [
        (forged("A", b"", 0, []), False),
        (forged("A", "text", 0, []), True),
        (forged("A", b"", 1, []), True),
        (forged("A", b"", 0, [999]), True),
        (forged("A", b"", 0, [[]]), True),
        (b"S\x01" + forged("A", b"", 0, []), True),
        (b"x\x12fractions.Fraction\x02" + forged("A", b"", 0, []) * 2, True),
    ],
)
def test_a_forged_object_is_malformed_and_starts_no_unit(
    value: bytes, has_pickles: bool, monkeypatch: Any
) -> None:
    monkeypatch.setattr(remotes._SANDBOXES, "of", pytest.fail)
    call = replace(capture(abs).call((1,)), has_pickles=has_pickles)
    conclude = ReturnedObjects((), trusts=False).prepare("f", call, has_folder=False)[1]
    with pytest.raises(MalformedResult, match=r"object|set|hash|[fF]raction"):
        conclude(Outcome(Status.OK, OUTPUT_MAGIC + b"V\x01" + value, b"", 0, 0))


def test_trusted_results_arrive_loaded() -> None:
    with LocalExecutor(1, progress=False, trust_results=True) as executor:
        first, _, _, report, *_ = executor.submit(tasks.containers).result()
    assert (type(first), report.ledger.entries) == (Ledger, [1])
    with pytest.raises(ValueError, match="before its audit"):
        Executor(audit=0.1, trust_results=True)


@pytest.mark.long
def test_miners_return_objects(executor: LocalExecutor, monkeypatch: Any, tmp_path: Path) -> None:
    with network_world.world(monkeypatch, tmp_path), network_world.executor() as miners:
        first = miners.submit(Ledger, 4)
        ledger = first.result()
        second = miners.submit(Ledger, 4)
        assert type(second.result()) is Remote
        assert first.cost > second.cost
        assert [each.load()(0) for each in miners.map(tasks.adder, range(6))] == [0, 2, 4, 6, 8, 10]
        assert miners.submit(len, ledger).result() == 1
    assert ledger.entries == [4]


@pytest.mark.long
def test_an_audited_job_repeats_a_call_too(executor: LocalExecutor, monkeypatch: Any, tmp_path: Path) -> None:
    with network_world.world(monkeypatch, tmp_path), network_world.executor(audit=0.5) as miners:
        adders = list(miners.map(tasks.adder, range(3)))
    assert ([each.load()(0) for each in adders], list(miners.job.corrections)) == ([0, 2, 4], [])
