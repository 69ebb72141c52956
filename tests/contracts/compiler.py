"""The Vyper compiler with a cache on disk: the system contracts take a minute to compile."""

import fcntl
import hashlib
import json
from pathlib import Path
from typing import Any

from vyper import __long_version__
from vyper.compiler import compile_from_file_input
from vyper.compiler.input_bundle import FileInput

FORMATS = ["abi", "bytecode_runtime", "layout", "settings_dict", "bytecode"]
CACHE = Path(__file__).resolve().parents[2] / "build" / "vyper"


def compiled(path: Path, text: str) -> dict[str, Any]:
    """Return every output that the tests and the build script need.

    The cache's key covers all inputs of the compiler, provided that ``text`` imports no other file.
    """
    key = hashlib.sha256(json.dumps([__long_version__, FORMATS, str(path), text]).encode()).hexdigest()
    kept = CACHE / f"{key}.json"
    CACHE.mkdir(parents=True, exist_ok=True)
    # Another pytest worker that needs the same contract waits for it.
    with kept.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not kept.exists():
            output = compile_from_file_input(FileInput(0, path, path, text), output_formats=FORMATS)
            # An interruption must not leave half a file.
            partial = kept.with_suffix(".partial")
            partial.write_text(json.dumps(output))
            partial.replace(kept)
    return json.loads(kept.read_text())
