"""A program that lists the files to which HDF5 files refer.

It answers each line with a JSON path by a line with a JSON list. It is a process of its own, because an
import of h5py would change which packages the script's calls get, and HDF5 may crash on a damaged file.
"""

from __future__ import annotations

import importlib
import json
import os
import sys
from typing import Any


def references(h5py: Any, path: str) -> list[str]:
    """Return the file names in the external links and the virtual data sets of a file."""
    names: set[str] = set()

    def visit(link: bytes) -> None:
        kind = file.id.links.get_info(link).type
        if kind == h5py.h5l.TYPE_EXTERNAL:
            names.add(os.fsdecode(file.id.links.get_val(link)[0]))
        elif kind == h5py.h5l.TYPE_HARD:
            target = h5py.h5o.open(file.id, link)
            layout = target.get_create_plist() if isinstance(target, h5py.h5d.DatasetID) else None
            if layout is not None and layout.get_layout() == h5py.h5d.VIRTUAL:
                names.update(map(layout.get_virtual_filename, range(layout.get_virtual_count())))

    # The script may have the file open.
    with h5py.File(path, "r", locking=False) as file:
        file.id.links.visit(visit)
    # A dot stands for the file itself.
    return sorted(names - {"."})


def main() -> None:
    """Answer until the input ends. The answer is null for a file that cannot be read."""
    h5py = importlib.import_module("h5py")
    for line in sys.stdin:
        try:
            answer = references(h5py, json.loads(line))
        except (OSError, RuntimeError, ValueError, KeyError):
            answer = None
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
