"""Update a runtime's pinned ids, record of calls and licence texts after a change to its sources.

``python -m noria.work.runtimes.pin NAME [WHEEL]``

A new id is a new program, for which results of the old one are not valid.
"""

from __future__ import annotations

import re
import sys
import tempfile
import zlib
from dataclasses import replace
from importlib.resources import files
from pathlib import Path

from noria.work.folders import runtimes_folder
from noria.work.runtimes.catalogue import guest_hash, pinned
from noria.work.runtimes.download import download
from noria.work.runtimes.licences import licences_path, pack_licences
from noria.work.runtimes.local import fetch_and_build, locked, store
from noria.work.runtimes.progress import stderr_progress
from noria.work.runtimes.snapshot import build, calls_path
from noria.work.units.ids import program_id


def main() -> None:
    """Take the snapshot, store it in the user's cache, and update the package's files."""
    name = sys.argv[1]
    pin = replace(pinned(name), guest=guest_hash(name))
    with tempfile.TemporaryDirectory() as temporary, stderr_progress() as progress:
        wheel = Path(sys.argv[2]) if len(sys.argv) > 2 else download(pin, Path(temporary))
        progress("recording the called functions", -1.0)
        calls_path(pin).write_bytes(zlib.compress(build(pin, wheel, record=True), 9))
        data = fetch_and_build(pin, Path(temporary), progress, wheel)
        pin = replace(pin, program_id=program_id(data))
        licences_path(pin).write_bytes(pack_licences(wheel))
        with locked(pin, runtimes_folder(), progress):
            store(pin, runtimes_folder(), data)
    path = Path(str(files(__package__).joinpath(f"{name}.toml")))
    text = path.read_text("utf-8")
    for key, value in (("program_id", pin.program_id), ("guest", pin.guest)):
        text = re.sub(rf'(?m)^{key} = "[^"]*"$', f'{key} = "0x{value.hex()}"', text)
    path.write_text(text, "utf-8")
    print(f"{len(data)} bytes, program 0x{pin.program_id.hex()}")


if __name__ == "__main__":
    main()
