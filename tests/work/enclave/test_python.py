"""Python functions in an enclave: what the requester gets, and what the host sees."""

from contextlib import closing
from pathlib import Path

import pytest

from noria._core import Sandbox
from noria.functions.captured import capture
from noria.functions.preludes.file_setup import with_file_setup
from noria.functions.results.decode import decode_result
from noria.work.files.output import split_output
from noria.work.folders import compiled_folder
from noria.work.workers import ProgramSource
from tests.client.runtime import python_runtime
from tests.work.enclave.host import FUEL, Host, sealed, sealed_with
from tests.work.files.folders import source_of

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


@pytest.mark.long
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


def shout():
    Path("loud").write_bytes(Path("ward/records").read_bytes().upper())
    return draw()


def test_a_unit_reads_its_sealed_folder_and_returns_its_changes_sealed(host, key, ordinary, tmp_path):
    content = b"marked record 01" * 1000
    source = source_of(tmp_path, {"ward/records": content, "unchanged": content[:5000]})
    archive = with_file_setup(capture(shout).call().archive)
    draws = set()
    for _ in range(2):
        unit = sealed_with(key, source, archive)
        done, again = host.run(unit), ordinary.run(unit, FUEL, key.secret)
        assert (done.output, done.log, done.fuel) == (again.output, again.log, again.fuel)
        stdout, files = split_output(key.unseal_output(host.unit_id(unit), done.output))
        assert files == {"loud": content.upper()}
        draws.add(decode_result(stdout))
        seen = unit + done.output + done.log
        for secret in (b"marked", b"MARKED", b"ward/records", source.folder.id, *source.folder.chunks):
            assert secret not in seen
    assert len(draws) == 2
