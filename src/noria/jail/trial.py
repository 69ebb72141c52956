"""A native call that shows whether a machine can run those of requesters.

A jail may start although no compiled package loads in it, as on a disk that is mounted ``noexec``. Such an
error arises inside a call, so its requester would pay. The trial call therefore loads a compiled library from
its packages and from its working folder. The library is a copy of msgspec's, which is small and needs only
Python and the C library.
"""

from __future__ import annotations

import io
import zipfile
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from noria.jail.connections.destinations import AllowList
from noria.jail.exchange import Exchange, LimitReached
from noria.jail.mounts.view import View
from noria.jail.process import Jail, JailBroken, JailUnavailable, remove_folder
from noria.jail.protocol.calls import Call
from noria.jail.protocol.outputs import split_result
from noria.primitives.text import mask_unprintable, one_line
from noria.work.units.receipts import Status

PACKAGE: Final = "noria-trial==0"
LIBRARY: Final = f"noria_trial{EXTENSION_SUFFIXES[0]}"
"""The name says which Python and which processor can load the library."""
SECONDS: Final = 60
MEMORY_BYTES: Final = 256 << 20
LOADED: Final = b"loaded"
OTHER_PLATFORM: Final = b"other platform"
_KIT: Final = f"""
import ctypes, os, sys
from importlib.machinery import EXTENSION_SUFFIXES

def main(rest):
    name = {LIBRARY!r}
    if name != "noria_trial" + EXTENSION_SUFFIXES[0]:
        return {OTHER_PLATFORM!r}, True
    installed = next(filter(os.path.exists, (os.path.join(folder, name) for folder in sys.path)))
    with open(installed, "rb") as source, open(name, "wb") as copy:
        copy.write(source.read())
    try:
        ctypes.CDLL(installed)
        ctypes.CDLL(os.path.abspath(name))
    except OSError as error:
        return str(error).encode(), True
    finally:
        os.unlink(name)
    return {LOADED!r}, True
"""


def trial_call(python: str, packages: tuple[str, ...] = ()) -> Call:
    """Return the header of the trial call for a version of Python."""
    return Call(1, MEMORY_BYTES, SECONDS, b"", python=python, packages=packages)


def trial_bootstrap() -> bytes:
    """Return the code of the trial call, in the format of `noria.jail.protocol.calls`."""
    return _zipped({"noria_kit.py": _KIT.encode()})


def trial_wheel() -> bytes:
    """Return `PACKAGE` as a wheel, for an agent to install."""
    files = {
        LIBRARY: _library(),
        "noria_trial-0.dist-info/METADATA": b"Metadata-Version: 2.1\nName: noria-trial\nVersion: 0\n",
        "noria_trial-0.dist-info/WHEEL": b"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        "noria_trial-0.dist-info/RECORD": b"",
    }
    return _zipped(files)


def trial_problem(status: Status, output: bytes, log: bytes) -> str:
    """Return why a trial call has failed, or nothing. Its result may be a stranger's."""
    said = bytes(split_result(status, output)[0])
    if status == Status.OK and said in (LOADED, OTHER_PLATFORM):
        return ""
    words = b" ".join((said[:200], log.strip().rpartition(b"\n")[2][:200]))
    return mask_unprintable(one_line(words.decode(errors="replace"))).strip() or "it gave no answer"


def try_library(folder: Path, view: View, packages: Path) -> None:
    """Run the trial call in a jail in the new `folder`, or raise `JailUnavailable` or `OSError`.

    The library lies in a temporary subfolder of `packages`. pip does not run, because it would add a second
    to each agent's start, and its failures cost a requester nothing.
    """
    installed = packages / "trial"
    remove_folder(installed)
    try:
        installed.mkdir()
        (installed / LIBRARY).write_bytes(_library())
        for path in (installed, installed / LIBRARY):
            path.chmod(0o755)
        problem = _run(folder, view, installed)
    finally:
        remove_folder(installed)
    if problem:
        raise JailUnavailable(
            f"a call cannot load a compiled library from {packages} or {folder.parent} ({problem})",
            "choose a folder on a disk that may hold programs, and so is not mounted noexec",
        )


def connection_problem(folder: Path, view: View, allowed: AllowList) -> str:
    """Return why a jail in the new `folder` cannot get sockets for a list, with the remedy, or nothing."""
    if not allowed:
        return ""
    call = Call(1, MEMORY_BYTES, SECONDS, b"", connect=tuple(map(str, allowed.entries)))
    try:
        Jail(folder, view, call, (), b"").close()
    except JailUnavailable as error:
        return str(error)
    return ""


def _run(folder: Path, view: View, installed: Path) -> str:
    call = trial_call(view.own.version)
    jail = Jail(folder, view, call, [installed], trial_bootstrap())
    try:
        exchange = Exchange(jail, call)
        jail.tick = exchange.check_time
        status, output = exchange.run(memoryview(b""), [], folder / "spool")
    except (LimitReached, JailBroken) as error:
        raise JailUnavailable(
            f"a trial call has not ended ({error.args[-1]})", "check this machine's load and limits"
        ) from error
    finally:
        jail.close()
    return trial_problem(status, output, exchange.whole_log)


def _library() -> bytes:
    spec = find_spec("msgspec._core")
    assert spec is not None
    assert spec.origin is not None
    return Path(spec.origin).read_bytes()


def _zipped(files: dict[str, bytes]) -> bytes:
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return data.getvalue()
