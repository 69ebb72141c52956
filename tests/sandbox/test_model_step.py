"""``noria.model_step`` has the same results, traps and price on every engine."""

import os
import struct

import pytest

from noria._core import BlobMissing, InvalidProgram, ModelContext, ModelPlan
from noria.inference.models.store import ModelStore
from noria.work.units.ids import blob_id
from tests.inference.tiny_model import install_tiny
from tests.work.model_modules import BEST, MEMORY, STEPS, TOKENS, scores_command, steps, with_blobs

MUCH = 1 << 40


@pytest.fixture(scope="module")
def run(sandboxes, tiny_model, tmp_path_factory):
    source = with_blobs(tmp_path_factory.mktemp("steps"), STEPS, model=tiny_model.model_path.read_bytes())
    programs = [sandbox.load(source.path.read_bytes(), blobs=source.blobs) for sandbox in sandboxes]

    def run(tokens, *calls, limit=MUCH):
        outcomes = [program.run(steps(tokens, *calls), limit) for program in programs]
        assert len({(each.status, each.output, each.fuel) for each in outcomes}) == 1
        return outcomes[0]

    return run


def result(length):
    return struct.pack("<i", length)


def test_steps_continue_a_context_that_no_later_unit_sees(run, tiny_model):
    tokens = [5, 511, 0, 77, 300]
    pairs = ModelContext(tiny_model.model_path).step(tokens, 3)
    assert len(pairs) == 3 * 2048
    for _ in range(4):
        outcome = run(tokens, (TOKENS, 1, 0, BEST), (TOKENS + 4, 3, 2, BEST), (TOKENS + 16, 1, 1, BEST))
        assert outcome.output == result(1) + result(4) + pairs[:4096] + result(5) + pairs[4096:]


@pytest.mark.parametrize(("length", "count", "last"), [(0, 0, 0), (0, 1, 1), (7, 3, 0), (7, 3, 2)])
def test_a_step_costs_what_the_plan_says(run, tiny_model, length, count, last):
    first = (TOKENS, length, 0, BEST)
    done, refused = (run([], first, (TOKENS, each, last, BEST)) for each in (count, 513))
    assert done.fuel - refused.fuel == ModelPlan(tiny_model.model_path).fuel(length, count, last)


def test_tokens_that_do_not_fit_are_not_read_and_change_nothing(run):
    zeros = TOKENS + 4
    outcome = run([9999], (zeros, 2, 0, 0), (TOKENS, 511, 1, BEST), (zeros, 510, 0, 0), (zeros, 1, 0, 0))
    assert outcome.output == result(2) + result(-1) + bytes(2048) + result(512) + result(-1)


@pytest.mark.parametrize(
    "call",
    [
        (TOKENS, 2, 0, BEST),
        (TOKENS + 8, 1, 0, BEST),
        (TOKENS, 1, 2, BEST),
        (TOKENS, 600, 601, BEST),
        (MEMORY - 3, 1, 0, BEST),
        (TOKENS, 1, 1, MEMORY - 2047),
        (TOKENS, 1, 0, MEMORY + 1),
        (TOKENS, 2**30 + 1, 0, BEST),
        (TOKENS, 2**21, 2**21, BEST),
        (2**32 - 1,) * 4,
    ],
)
def test_invalid_calls_trap_and_cost_as_much_as_a_call_without_a_model(run, sandboxes, call):
    outcome = run([1, 512, 2**32 - 1], call)
    for sandbox in sandboxes:
        without = sandbox.load(STEPS).run(steps([], (TOKENS, 1, 1, BEST)), MUCH)
        assert (outcome.status, without.status, outcome.fuel) == (1, 1, without.fuel)


def test_operands_may_overlap_be_unaligned_or_end_with_the_memory(run):
    expected = run([], (TOKENS, 70, 70, BEST)).output
    assert run([], (BEST + 1, 70, 70, BEST)).output == expected
    assert run([], (MEMORY - 4, 1, 1, MEMORY - 2048)).output.startswith(result(1))


def test_an_unpaid_step_never_reaches_the_weights(sandboxes, tiny_model, tmp_path):
    weights, given = tiny_model.model_path.read_bytes(), steps([], (TOKENS, 3, 1, BEST))
    source = with_blobs(tmp_path, STEPS, model=weights)
    programs = [sandbox.load(source.path.read_bytes(), blobs=tmp_path) for sandbox in sandboxes]
    needed = sandboxes[0].load(STEPS).run(given, MUCH).fuel + ModelPlan(tiny_model.model_path).fuel(0, 3, 1)
    os.truncate(tmp_path / blob_id(weights).hex(), 0)
    for program in programs:
        outcome = program.run(given, needed - 1)
        assert (outcome.status, outcome.fuel) == (2, needed - 1)
        with pytest.raises(BlobMissing, match="changed while it was in use"):
            program.run(given, needed)


def test_all_scores_cost_as_much_as_the_best_and_include_them(sandboxes, tmp_path):
    path = install_tiny(ModelStore(tmp_path / "models"), vocab_size=600).model_path
    source = with_blobs(tmp_path, scores_command(600), model=path.read_bytes())
    best = list(struct.iter_unpack("<Ii", ModelContext(path).step([5, 599, 7], 1)))
    calls = [(3, 2, BEST), (513, 2, BEST), (3, 2, MEMORY - 4800), (3, 2, MEMORY - 4799)]
    for sandbox in sandboxes:
        program = sandbox.load(source.path.read_bytes(), blobs=tmp_path)
        done, full, fitting, beyond = (
            program.run(steps([5, 599, 7], (TOKENS, *each)), MUCH) for each in calls
        )
        scores = struct.unpack("<1200i", done.output)[600:]
        assert sorted(enumerate(scores), key=lambda pair: -pair[1])[:256] == best
        assert done.fuel - full.fuel == ModelPlan(path).fuel(0, 3, 2)
        assert (fitting.status, beyond.status) == (0, 1)


def test_a_program_without_blobs_cannot_import_all_scores(sandboxes):
    for sandbox in sandboxes:
        with pytest.raises(InvalidProgram, match=r"does not provide the import noria\.model_scores"):
            sandbox.load(scores_command(512))
