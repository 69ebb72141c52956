"""The rules and messages of release 0.3.0, from the repository's history."""

import subprocess
import sys
from functools import cache
from pathlib import Path
from types import ModuleType

import pytest

COMMIT = "4ef75f86"


@cache
def released(name):
    """Return a module of ``noria.hosting.host``. Its imports are today's."""
    command = ["git", "show", f"{COMMIT}:src/noria/hosting/host/{name}.py"]
    try:
        source = subprocess.run(command, cwd=Path(__file__).parent, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        pytest.skip(f"this copy lacks the commit {COMMIT}")
    module = sys.modules[f"released_{name}"] = ModuleType(f"released_{name}")
    exec(source, vars(module))
    return module
