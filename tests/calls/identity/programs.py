"""Run a generated program as a script or as a notebook, and read its records."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

HEAD = "import importlib, os, pathlib, sys\nimport probe\nprobe.reset_libraries()"
NOTEBOOK = """
import json, pathlib
from IPython.core.interactiveshell import InteractiveShell
shell = InteractiveShell.instance()
for cell in json.loads(pathlib.Path("cells").read_text()):
    shell.run_cell(cell, store_history=True).raise_error()
"""


def with_comments(text):
    """Move every line, and add comments that name what the capture looks for."""
    text = re.sub(r"(?m)^( *)(def |return |class )", r"\n\1# random getsource argsort\n\1\2", text)
    return f"# A comment.\n\n{text}"


def run(folder, cells, *, is_moved, is_notebook=False, probe="probe.py"):
    """Return the records by name. A moved program has another hash seed, and computes no results."""
    shutil.copy(Path(__file__).with_name(probe), folder / "probe.py")
    (folder / "cells").write_text(json.dumps([HEAD, *cells]))
    (folder / "main.py").write_text(NOTEBOOK if is_notebook else "\n".join([HEAD, *cells]))
    env = os.environ | {"PYTHONHASHSEED": str(1 + is_moved), "IPYTHONDIR": str(folder / ".ipython")}
    env |= {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}
    env |= {"IS_MOVED": "1"} if is_moved else {}
    done = subprocess.run(
        [sys.executable, "main.py"], cwd=folder, env=env, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    records = map(json.loads, (folder / "records").read_text().splitlines())
    return {record["name"]: record for record in records}


def differences(one, other):
    """Return the names of the parts in which two identities differ."""
    return sorted({name for name, _ in (one or {}).items() ^ (other or {}).items()})
