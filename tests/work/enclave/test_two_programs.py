"""A worker with two programs."""

import subprocess
from contextlib import closing

import pytest

from noria.work.pool.enclave_pool import EnclavePool
from noria.work.pool.enclave_process import worker_command
from noria.work.workers import MachineFailure
from tests.work.enclave.host import FUEL, JOB, PATIENCE, PUPPET, Host, address_bytes, refused, script, sealed
from tests.work.modules import ECHO, TRAP, place

pytestmark = pytest.mark.slow


@pytest.fixture(params=["--module", "--compiled"])
def host(request, tmp_path, compiled):
    """`PUPPET` is its second program."""
    echo, puppet, command = place(tmp_path, ECHO), place(tmp_path, PUPPET), None
    if request.param == "--compiled":
        command = worker_command("--listen", "127.0.0.1:0", "--exit-with-stdin", "--reports", tmp_path)
        for module in (echo.path, puppet.path):
            code = module.with_suffix(".code")
            compile_to = worker_command("--module", module, "--cache", compiled, "--compile-to", code)
            subprocess.run(compile_to, check=True, timeout=PATIENCE)
            command += ["--compiled", str(code)]
    with closing(Host(tmp_path, echo, compiled, units=1, command=command, more=[puppet])) as host:
        yield host


def test_programs_take_turns_in_the_same_memory(host, tmp_path):
    data, jobs = script(b"text"), []
    for module, expected in ((ECHO, data), (PUPPET, b"text")):
        host.program = place(tmp_path, module)
        jobs.append((host.program, host.hire(), expected))
    before = address_bytes(host, "VmSize")
    for host.program, key, expected in jobs * 3:
        assert host.output(key, data) == expected
    assert address_bytes(host, "VmSize") - before < 1 << 30


@pytest.mark.long
def test_a_key_serves_only_the_program_that_it_was_wrapped_for(host, key, tmp_path):
    wrapped, unit = host.wrap(key), sealed(key, script())
    for module, admission, run in ((PUPPET, "key-invalid", "key-missing"), (TRAP, "program", "program")):
        host.program = place(tmp_path, module)
        with refused(admission):
            host.admit(wrapped)
        with refused(run):
            host.run(unit)


@pytest.mark.long
def test_a_unit_of_the_second_program_can_be_stopped(host, tmp_path):
    host.program = place(tmp_path, PUPPET)
    key = host.hire()
    with closing(EnclavePool(1, lambda: host.port, wall_seconds=0.05)) as pool:
        future = pool.submit(host.program, sealed(key, script(endless=True)), FUEL, job=JOB)
    with pytest.raises(MachineFailure, match="did not answer"):
        future.result()
    assert host.output(key, script(b"fine")) == b"fine"
