"""The Vyper compiler with an in-memory cache: the system contracts take over ten seconds to compile."""

from functools import cache
from pathlib import Path
from typing import Any

from vyper.compiler import compile_from_file_input
from vyper.compiler.input_bundle import FileInput

FORMATS = ["abi", "bytecode_runtime", "layout", "settings_dict", "bytecode"]


@cache
def compiled(path: Path, text: str) -> dict[str, Any]:
    """Return every output that the tests and the build script need."""
    return compile_from_file_input(FileInput(0, path, path, text), output_formats=FORMATS)
