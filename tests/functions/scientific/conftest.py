"""Runs captured functions in the scientific runtime."""

import pytest

from noria._core import Sandbox
from noria.work.folders import compiled_folder
from tests.work.guest_process import Finished, Guest


class SandboxGuest(Guest):
    def __init__(self, runtime):
        super().__init__(runtime.path.parent)
        self.program = Sandbox(compiled_folder(), "wasmtime").load(runtime.path.read_bytes())

    def run(self, archive):
        done = self.program.run(archive, 10**12)
        return Finished(done.status, done.output, done.log.decode())


@pytest.fixture(scope="module")
def guest(science):
    return SandboxGuest(science)
