"""A real Jupyter kernel of this interpreter, driven as a notebook drives it."""

import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from textwrap import dedent

from jupyter_client.kernelspec import KernelSpecManager
from jupyter_client.manager import KernelManager


@dataclass(slots=True)
class Output:
    """What a notebook shows below a cell. `value` is the text of its last expression."""

    value: str = ""
    printed: str = ""
    error: str = ""
    traceback: str = ""
    html: str = ""
    displays: list[tuple[str, str]] = field(default_factory=list)
    """The kind of each message that shows or updates HTML, and that HTML."""


class CellFailed(Exception):
    """A cell has raised an exception."""


class Kernel:
    """Runs cells, one after the other."""

    def __init__(self, manager: KernelManager, client, folder: Path, cell_seconds: float) -> None:
        self.folder = folder
        self._cell_seconds = cell_seconds
        self._manager = manager
        self._client = client

    def run(self, cell: str) -> str:
        """Run a cell and return its value, or raise `CellFailed`."""
        output = self.output(cell)
        if output.error:
            raise CellFailed(output.traceback)
        return output.value

    def output(self, cell: str, *, interrupt_after: str = "") -> Output:
        """Run a cell. Press the stop button as soon as it has printed `interrupt_after`."""
        output = Output()

        def show(message) -> None:
            content = message["content"]
            if message["msg_type"] == "execute_result":
                output.value = content["data"]["text/plain"]
                output.html = content["data"].get("text/html", "")
            elif message["msg_type"].endswith("display_data"):
                output.displays.append((message["msg_type"], content["data"].get("text/html", "")))
            elif message["msg_type"] == "error":
                output.error = content["ename"]
                output.traceback = re.sub(r"\x1b\[[\d;]*m", "", "\n".join(content["traceback"]))
            elif message["msg_type"] == "stream":
                output.printed += content["text"]
                if interrupt_after and interrupt_after in content["text"]:
                    self._manager.interrupt_kernel()

        code = dedent(cell).strip("\n")
        self._client.execute_interactive(
            code, timeout=self._cell_seconds, output_hook=show, stop_on_error=False
        )
        return output


@contextmanager
def running_kernel(folder: Path, cell_seconds: float) -> Iterator[Kernel]:
    """Start a kernel that works in a folder. It uses Unix sockets, and none of the user's settings."""
    with tempfile.TemporaryDirectory() as private:
        manager = KernelManager(
            transport="ipc",
            ip=f"{private}/socket",
            connection_file=f"{private}/kernel.json",
            kernel_spec_manager=KernelSpecManager(kernel_dirs=[]),
        )
        # Under pytest, the kernel would not treat its output as in a notebook.
        environment = {name: value for name, value in os.environ.items() if name != "PYTEST_CURRENT_TEST"}
        manager.start_kernel(cwd=str(folder), env=environment | {"IPYTHONDIR": private})
        client = manager.blocking_client()
        try:
            client.start_channels(hb=False)
            client.wait_for_ready(cell_seconds)
            yield Kernel(manager, client, folder, cell_seconds)
        finally:
            client.stop_channels()
            manager.shutdown_kernel()
