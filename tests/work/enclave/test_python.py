"""Python functions in an enclave: what the requester gets, and what the host sees."""

from contextlib import closing

import pytest

from noria._core import Sandbox
from noria.work.folders import compiled_folder
from noria.work.functions import capture, decode_result
from noria.work.workers import ProgramSource
from tests.client.runtime import python_runtime
from tests.work.enclave.host import FUEL, Host, sealed

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]  # The first test may compile the runtime.


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    runtime = python_runtime()
    program = ProgramSource(runtime.program_id, runtime.path)
    with closing(Host(tmp_path_factory.mktemp("reports"), program, compiled_folder(), units=1)) as host:
        yield host


@pytest.fixture(scope="module")
def ordinary(host):
    return Sandbox(compiled_folder()).load(host.program.path.read_bytes())


def diagnosis(level):
    return "needs treatment at once" if level > 6 else "fine"


def bits(number):
    return [bit for bit in range(4) if number >> bit & 1]


def dose(weight):
    return {"milligrams": round(weight * 2.5, 1)}


def report(count):
    print("finding " * count)


def guess(number):
    return number == 7


@pytest.mark.parametrize("function", [diagnosis, bits, dose, report, guess])
def test_the_host_sees_the_same_for_all_small_inputs(host, key, ordinary, function):
    captured, seen, exact = capture(function), set(), set()
    for value in range(12):
        call = captured.call([value])
        unit = sealed(key, call.archive)
        done = host.run(unit)
        assert decode_result(key.unseal_output(host.unit_id(unit), done.output), call.classes) == function(
            value
        )
        seen.add((len(unit), done.status, done.fuel, len(done.output), len(done.log)))
        exact.add(ordinary.run(call.archive, FUEL).fuel)
    assert len(exact) > 1
    assert len(seen) == 1


def test_an_exception_has_the_status_and_size_of_a_value(host, key):
    captured = capture(lambda number: 1 / number)
    raised, returned = (host.run(sealed(key, captured.call([number]).archive)) for number in (0, 1))
    assert (raised.status, len(raised.output)) == (returned.status, len(returned.output))


def draw():
    import os
    import random

    return os.urandom(16), random.random()


def test_random_numbers_repeat_only_for_the_same_sealed_unit(host, key, ordinary):
    archive = capture(draw).call().archive
    unit = sealed(key, archive)
    assert host.run(unit).output == ordinary.run(unit, FUEL, key.secret).output
    assert (
        len({host.output(key, archive), host.output(key, archive), ordinary.run(archive, FUEL).output}) == 3
    )
