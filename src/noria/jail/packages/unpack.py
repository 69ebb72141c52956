"""A program that unpacks one untrusted wheel as ``pip install --target`` would, and runs none of its code.

pip needs a second to start, and has only one target for all wheels of a run. The call's interpreter runs this
file, because bytecode depends on its version. It therefore imports only Python's own library.
See https://packaging.python.org/specifications/binary-distribution-format/.
"""

from __future__ import annotations

import configparser
import csv
import os
import py_compile
import re
import resource
import shutil
import sys
import zipfile
from contextlib import suppress
from pathlib import Path

MEMORY_BYTES_MAX = 1 << 30
"""A tiny wheel can hold a source or a ``RECORD`` that fills any memory. A real one needs a part of this."""
DEPTH_MAX = 100
"""Python walks and removes folders by recursion, so a miner could never delete a much deeper one."""
OUTSIDE = "../../"
"""In ``RECORD``, this marks a file that is no part of the library, so that builds are compared without it."""
SCHEMES = {
    "purelib": "",
    "platlib": "",
    "data": OUTSIDE,
    "scripts": OUTSIDE + "bin/",
    "headers": OUTSIDE + "include/python/{name}/",
}
SCRIPT = """#!{python}
import sys
from {module} import {top}
if __name__ == "__main__":
    sys.exit({function}())
"""


def unpack(wheel: Path, target: Path) -> None:
    """Fill the folder `target`, and write nowhere else. Raises `ValueError` for a malformed wheel."""
    with zipfile.ZipFile(wheel) as archive:
        members = [member for member in archive.infolist() if not member.is_dir()]
        recorded = {member.filename: _extract(archive, member, target) for member in members}
    tops = {name.partition("/")[0] for name in recorded}
    metadata = [target / top for top in tops if top.endswith(".dist-info")]
    if len(metadata) != 1:
        raise ValueError(f"it has {len(metadata)} dist-info folders")
    scripts = _add_scripts(metadata[0], target)
    _rewrite_record(metadata[0], recorded | {script: script for script in scripts})
    _compile(target)


def _extract(archive: zipfile.ZipFile, member: zipfile.ZipInfo, target: Path) -> str:
    """Write a member as a regular file, even if it is a link, and return its name for ``RECORD``."""
    name = member.filename
    scheme = "purelib"
    top, _, rest = name.partition("/")
    if top.endswith(".data") and rest:
        scheme, _, name = rest.partition("/")
    if scheme not in SCHEMES:
        raise ValueError(f"{member.filename!r} has no known place")
    prefix = SCHEMES[scheme].format(name=top.partition("-")[0])
    path = _place(target, prefix.removeprefix(OUTSIDE) + name)
    with archive.open(member) as source, path.open("wb") as file:
        if scheme == "scripts":
            first = source.readline(4096)
            file.write(os.fsencode(f"#!{sys.executable}\n") if first.startswith(b"#!python") else first)
        shutil.copyfileobj(source, file)
    if scheme == "scripts" or (member.external_attr >> 16) & 0o111:
        path.chmod(0o755)
    return prefix + name


def _place(target: Path, name: str) -> Path:
    if name.startswith("/") or ".." in name.split("/"):
        raise ValueError(f"{name!r} leaves its folder")
    if name.count("/") > DEPTH_MAX:
        raise ValueError(f"its folders are more than {DEPTH_MAX} deep")
    path = target / name
    path.parent.mkdir(parents=True, exist_ok=True)
    return path


class _EntryPointParser(configparser.RawConfigParser):
    """Reads ``entry_points.txt``, in whose names the case counts."""

    def optionxform(self, optionstr: str) -> str:
        return optionstr


def _add_scripts(metadata: Path, target: Path) -> list[str]:
    """Write the programs that the entry points name, and return their names for ``RECORD``."""
    parser = _EntryPointParser(delimiters="=", strict=False)
    with suppress(FileNotFoundError):
        parser.read_file(map(str.strip, (metadata / "entry_points.txt").read_text("utf-8").splitlines()))
    names = []
    for section in filter(parser.has_section, ("console_scripts", "gui_scripts")):
        for name, value in parser.items(section):
            found = re.match(r"(?P<module>[\w.]+)\s*:\s*(?P<function>(?P<top>\w+)[\w.]*)", value)
            if found is None:
                raise ValueError(f"the program {name!r} names no function")
            path = _place(target, f"bin/{name}")
            path.write_text(SCRIPT.format(python=sys.executable, **found.groupdict()), "utf-8")
            path.chmod(0o755)
            names.append(SCHEMES["scripts"] + name)
    return names


def _rewrite_record(metadata: Path, recorded: dict[str, str]) -> None:
    """List each file under its new name, with the hash and the size that the wheel gives for its old one."""
    record = metadata / "RECORD"
    details = {row[0]: row[1:3] for row in csv.reader(record.read_text("utf-8").splitlines()) if row}
    with record.open("w", encoding="utf-8", newline="") as file:
        csv.writer(file).writerows([new, *details.get(old, ["", ""])] for old, new in recorded.items())
    (metadata / "INSTALLER").write_text("noria\n")


def _compile(target: Path) -> None:
    """Write bytecode, which no jail can store. A module without it is only slower to import."""
    for source in target.rglob("*.py"):
        # Tests are half of the code of NumPy and its like, and calls rarely import them.
        if "tests" not in source.relative_to(target).parts and source.is_file():
            with suppress(py_compile.PyCompileError, OSError, MemoryError, ValueError):
                py_compile.compile(str(source), doraise=True)


if __name__ == "__main__":
    # The owner may have set a lower limit.
    with suppress(ValueError):
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    try:
        unpack(Path(sys.argv[1]), Path(sys.argv[2]))
    except MemoryError:
        sys.exit(f"The wheel cannot be unpacked in {MEMORY_BYTES_MAX >> 20:,} MiB of memory.")
    except (OSError, ValueError, zipfile.BadZipFile, csv.Error, configparser.Error) as error:
        sys.exit(f"The wheel cannot be unpacked: {error}")
