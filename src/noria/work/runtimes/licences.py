"""The licence texts of the runtimes.

Noria's package holds them, because a machine that gets a runtime from its peers never sees the wheel.
"""

from __future__ import annotations

import io
from pathlib import Path, PurePosixPath

from noria.work.runtimes.catalogue import RuntimePin


def licences_path(pin: RuntimePin) -> Path:
    """Return the archive with the licence texts of a runtime's package."""
    return Path(__file__).with_name(f"{pin.package}-{pin.version}-licences.tar.xz")


def pack_licences(wheel: Path) -> bytes:
    """Return a wheel's licence folders as a ``.tar.xz`` archive without times or owners."""
    # Every script imports this module, and only maintainers pack licences.
    import tarfile
    import zipfile

    packed = io.BytesIO()
    with zipfile.ZipFile(wheel) as source, tarfile.open(fileobj=packed, mode="w:xz") as archive:
        for path in map(PurePosixPath, sorted(source.namelist())):
            if path.parent.name.lower() == "licenses":
                text = source.read(str(path))
                entry = tarfile.TarInfo(f"LICENSES/{path.name}")
                entry.size = len(text)
                archive.addfile(entry, io.BytesIO(text))
    return packed.getvalue()
