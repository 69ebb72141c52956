"""What `test_python_calls.py` shares with other tests."""

import pytest

from noria.jail.machine import Machine, MachineSettings
from noria.jail.protocol.calls import Call
from noria.jail.protocol.outputs import split_output, spooled
from noria.native.functions import NativeFunction
from noria.native.values.stored import with_values
from noria.work.units.receipts import Status
from tests.native.jails import require_jail


@pytest.fixture(scope="module")
def send(tmp_path_factory):
    """Run encoded calls in one warm jail, which sees all packages of this process."""
    require_jail()
    folder = tmp_path_factory.mktemp("machine")
    machine = Machine(MachineSettings(folder, 1, 2 << 30, 1 << 30), None)

    def send(call):
        header = Call(1, 2 << 30, 120, b"", python=call.python)
        payload = memoryview(b"".join(call.pieces))
        ended = machine.start(0, header, payload, with_values(None, call.values), folder / "spool").result(
            150
        )
        assert ended.status == Status.OK, ended
        stdout, files = split_output(ended.output)
        return call.decode(stdout, files=spooled(files, folder / "spool"))

    yield send
    machine.close()


@pytest.fixture
def run(send):
    return lambda function, *arguments, **options: send(NativeFunction(function, **options).call(arguments))
