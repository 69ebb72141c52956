"""The steps that load guest modules from their bytecode, which `patch_code` compiles.

A unit loads them with a pickle, because the runtime unpickles in C but decodes steps in Python, for far more
fuel. Only the sandbox opens these pickles.
"""

from __future__ import annotations

import pickle
from functools import cache
from pathlib import Path
from typing import Final

from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.work.guest import container
from noria.work.guest.container import Step

CARRIED: Final = Path(__file__).parents[2] / "work/carried"
ADAPTER: Final = Path(__file__).parents[2] / "hosting/adapter"
"""Hosted applications get these modules as source. Calls share those for local time."""
GUESTS: Final = {
    path.stem: path.with_suffix(".py")
    for folder in (CARRIED, ADAPTER)
    for path in sorted(folder.glob("[!.]*.z"))
}
"""The sources of the guest modules that have bytecode beside them. A new one begins with an empty ``.z``."""


@cache
def packed(guest: str) -> bytes:
    """Return a guest module's compressed bytecode."""
    return GUESTS[guest].with_suffix(".z").read_bytes()


def pickled(data: bytes) -> bytes:
    """Return the instruction of a pickle that pushes these bytes."""
    return pickle.BINBYTES + len(data).to_bytes(4, "little") + data


def executing(home: str, guest: str) -> bytes:
    """Return the instructions for ``exec(marshal.loads(zlib.decompress(code)), home.__dict__)``."""
    template = b"cbuiltins\nexec\n(cmarshal\nloads\n(czlib\ndecompress\n(%btRtRc%b\n__dict__\ntR"
    return template % (pickled(packed(guest)), home.encode())


def installing(home: str, guest: str, *arguments: bytes) -> bytes:
    """Return the instructions of `executing`, and those for ``home.install(*arguments)``."""
    given = b"".join(map(pickled, arguments))
    return executing(home, guest) + b"c%b\ninstall\n(%btR" % (home.encode(), given)


def assigning(home: str, name: str, value: bytes) -> bytes:
    """Return the instructions that set a module's global to what the instructions `value` push."""
    return b"c%b\n__dict__\nV%b\n%bs" % (home.encode(), name.encode(), value)


def storing(guest: str) -> bytes:
    """Return the instructions that keep a guest module's bytecode for its `stub`."""
    return assigning("noria_guest.harness", guest, pickled(packed(guest)))


def stub(guest: str) -> str:
    """Return a short source that runs the stored bytecode, for guest code that accepts only source."""
    return (
        "import marshal, zlib\n"
        "from noria_guest import harness\n"
        f"exec(marshal.loads(zlib.decompress(harness.{guest})))\n"
    )


def module_steps(first: int, home: str, instructions: bytes) -> tuple[Step, ...]:
    """Return the steps that create a module and run a pickle's instructions, numbered from `first`."""
    loading = call_steps(first + 1, "pickle", "loads", instructions + pickle.STOP)
    return (container.MODULE, home, "<noria>"), *loading


def call_steps(first: int, module: str, name: str, *arguments: object) -> tuple[Step, ...]:
    """Return the two steps that call a module's function, numbered from `first`."""
    call = encode_with_refs((StepRef(first), arguments, {}))
    return (container.IMPORT, module, name), (container.CALL, call)
