"""The harness in one plain interpreter, which forks for each call: much quicker than a process for each."""

import subprocess
import sys
from pathlib import Path
from types import TracebackType
from typing import Final, Self

from tests.work.guest_process import Finished, Guest, install

SERVE: Final = """
import os, sys
sys.path.insert(0, sys.argv[1])
from noria_guest.harness import main
import dataclasses, enum, traceback  # Many calls need them, and they are slow to import.
for line in sys.stdin:
    child = os.fork()
    if not child:
        modes = os.O_RDONLY, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, os.O_WRONLY | os.O_CREAT | os.O_TRUNC
        for number, (name, mode) in enumerate(zip(("input", "output", "log"), modes)):
            os.dup2(os.open(os.path.join(sys.argv[1], name), mode), number)
        os._exit(main())
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
"""


class GuestServer(Guest):
    """Runs captured functions one after the other, each in a fresh copy of the interpreter."""

    def __init__(self, folder: Path) -> None:
        super().__init__(install(folder).folder)
        command = [sys.executable, "-I", "-S", "-E", "-c", SERVE, str(folder)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def run(self, archive: bytes) -> Finished:
        """Run one archive to its end."""
        (self.folder / "input").write_bytes(archive)
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        status = int(self.process.stdout.readline())
        return Finished(
            status, (self.folder / "output").read_bytes(), (self.folder / "log").read_bytes().decode()
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, frames: TracebackType | None
    ) -> None:
        self.process.communicate()
