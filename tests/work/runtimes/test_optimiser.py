"""The optimised runtime ends every unit exactly as the unoptimised one does."""

import pytest

from noria._core import Sandbox
from noria.functions.captured import capture
from noria.hosting.worker import runtime_module
from noria.work.files.manifest import Folder
from noria.work.folders import compiled_folder
from tests.client.runtime import python_runtime

pytestmark = pytest.mark.slow

FUEL = 10**11


@pytest.fixture(scope="module")
def programs():
    module = python_runtime().path.read_bytes()
    return [Sandbox(compiled_folder(), engine).load(module) for engine in ("wasmtime", "baseline")]


def same_end(programs, function, *arguments, fuel=FUEL, **options):
    archive = capture(function).call(arguments, {}).archive
    fast, exact = (program.run(archive, fuel, **options) for program in programs)
    assert (fast.status, fast.fuel, fast.output, fast.log) == (
        exact.status,
        exact.fuel,
        exact.output,
        exact.log,
    )
    return fast


def read_beyond_the_memory(rounds):
    import opcode

    def victim(x):
        return x + x + x

    print(sum(range(rounds)), flush=True)
    extend, load, end = (opcode.opmap[name] for name in ("EXTENDED_ARG", "LOAD_FAST", "RETURN_VALUE"))
    victim.__code__ = victim.__code__.replace(
        co_code=bytes([extend, 32, extend, 0, extend, 0, load, 0, end, 0])
    )
    return victim(1)


def nest(depth):
    import json

    return len(json.loads("[" * depth + "]" * depth))


def test_the_profile_belongs_to_the_pinned_runtime(programs):
    assert [program.is_optimised for program in programs] == [True, False]


@pytest.mark.long
def test_the_profile_also_serves_hosted_applications():
    assert Sandbox(compiled_folder()).load(runtime_module()).is_optimised


def test_a_trap_in_fast_code_has_its_exact_fuel(programs):
    ends = [same_end(programs, read_beyond_the_memory, rounds) for rounds in (10, 10_000, 10)]
    assert [(end.status, end.log) for end in ends] == [(1, b"45\n"), (1, b"49995000\n"), (1, b"45\n")]


def test_the_repeated_run_gets_the_folder(programs):
    options = {"folder": Folder(()).manifest, "read_chunk": bytes}
    with_folder = same_end(programs, read_beyond_the_memory, 10, **options)
    assert with_folder.status == 1
    assert with_folder.fuel > same_end(programs, read_beyond_the_memory, 10).fuel


def test_a_listener_does_not_change_a_trap(programs):
    assert same_end(programs, read_beyond_the_memory, 10, on_output=lambda *_: None).status == 1


def test_the_stack_limit_is_met_at_the_same_call(programs):
    assert [same_end(programs, nest, depth).status for depth in (100, 50_000)] == [0, 4]


@pytest.mark.long
@pytest.mark.parametrize(("function", "status"), [(nest, 0), (read_beyond_the_memory, 1)])
def test_the_fuel_runs_out_at_the_same_limits(programs, function, status):
    needed = same_end(programs, function, 100).fuel
    # The limit seeds the random numbers, so the fuel that a unit needs varies a little with it.
    limits = [needed + sign * 4**power for sign in (-1, 1) for power in range(10)]
    assert {same_end(programs, function, 100, fuel=fuel).status for fuel in limits} == {2, status}
