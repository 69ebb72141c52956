"""Reads a WebAssembly module, and finds out whether the sandbox accepts it."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

from noria._core import INSTRUMENTER_VERSION, InvalidProgram, instrument
from noria._core import inspect as inspect_module
from noria.primitives.errors import BadArgument
from noria.work.attachments import attachments
from noria.work.units.ids import program_id

MODULE_BYTES_MAX: Final = 256 << 20
PAGE_BYTES: Final = 65_536
ADVICE: Final = {
    "not-webassembly": "compile for wasm32-wasi to get a core module in the binary format",
    "invalid": "build it again, or copy it again: it may have been cut short",
    "feature": "build it without this feature: no -pthread, -mtail-call and the like",
    "limit": "make it smaller: split large functions, shrink tables and memories",
    "import": "build it for wasm32-wasi: programs may import only WASI preview 1",
    "reserved-export": "rename the export",
    "not-a-command": "build a command, with a main function, not a library or reactor: it must export _start",
    "unsupported": "this engine cannot run it; others may",
    "compiler": "the module is valid but fails to compile here: report a bug and attach the module",
}


def read_module(path: Path) -> bytes:
    """Read a module of at most `MODULE_BYTES_MAX` bytes."""
    with path.open("rb") as stream:
        module = stream.read(MODULE_BYTES_MAX + 1)
    if len(module) > MODULE_BYTES_MAX:
        raise BadArgument(
            f"{path} exceeds the program size limit of {MODULE_BYTES_MAX} bytes: pass a smaller module"
        )
    return module


def examine(module: bytes) -> dict[str, Any]:
    """Inspect a module and return the findings as JSON values.

    Parameters
    ----------
    module
        The file's contents, which need not be valid WebAssembly.

    Returns
    -------
    dict
        ``accepted``, ``program`` and ``bytes``, plus either the module's properties or ``refusal``.
    """
    start: dict[str, Any] = {"accepted": True, "program": program_id(module).hex(), "bytes": len(module)}
    try:
        info = inspect_module(module)
        instrumented = len(instrument(module))
        blobs = attachments(module)
    except InvalidProgram as error:
        kind, message = error.args
        # The validator gives the place only in its text.
        offset = re.search(r"offset 0x([0-9a-f]+)", message)
        function = re.search(r"function (\d+)\)", message)
        return start | {
            "accepted": False,
            "refusal": {
                "kind": kind,
                "message": message,
                "offset": int(offset[1], 16) if offset else None,
                "function": int(function[1]) if function else None,
                "advice": ADVICE.get(kind, "see docs/protocol/sandbox.md"),
            },
        }
    runs = ("_start", "function") in info["exports"]
    memory = info["memory_pages"]
    return start | {
        "command": runs,
        "functions": info["functions"],
        "instructions": info["instructions"],
        "instrumented_bytes": instrumented,
        "instrumenter_version": INSTRUMENTER_VERSION,
        "memory_bytes": None if memory is None else memory[0] * PAGE_BYTES,
        "memory_bytes_max": None if memory is None or memory[1] is None else memory[1] * PAGE_BYTES,
        "tables": [list(table) for table in info["tables"]],
        "features": [name for name in ("simd", "relaxed_simd", "exceptions") if info[name]],
        "start_function": info["start"],
        "initial_beyond_limit": info["initial_beyond_limit"],
        "imports": [f"{module}.{name}" for module, name in info["imports"]],
        "exports": [name for name, _ in info["exports"]],
        "blobs": [{"name": blob.name, "id": blob.id.hex(), "bytes": blob.size} for blob in blobs],
    }
