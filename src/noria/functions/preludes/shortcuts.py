"""Add `shortcut_guest` to a finished input of the scientific runtime.

The shortcuts cannot join `science_patches`, whose bytes the keys of random streams, resume folders and the
oracle's records cover. Here they extend the step that installs the patches. So all steps keep their numbers,
and the function's own imports gain too.
"""

from __future__ import annotations

import pickle
from dataclasses import replace
from functools import lru_cache

from noria.functions.capture import archive
from noria.functions.captured import STANDARD, Call
from noria.functions.preludes.bytecode import packed, pickled
from noria.functions.preludes.patch_code import packed_modules, patch_steps
from noria.work.errors import ArchiveTooLarge
from noria.work.guest import container
from noria.work.guest.container import FUNCTION_TAG, MAX_ARCHIVE_BYTES
from noria.work.science_guest import layout


def with_shortcuts(call: Call) -> Call:
    """Return a call or a group with the shortcuts, if it is scientific and has room."""
    if call.runtime == STANDARD.runtime:
        return call
    pieces = (_head(call.pieces[0]), *call.pieces[1:])
    return replace(call, pieces=pieces) if sum(map(len, pieces)) <= MAX_ARCHIVE_BYTES else call


def script_with_shortcuts(data: bytes) -> bytes:
    """Return a script's archive with the shortcuts, if it is scientific and has room."""
    function, arguments = container.split(data)
    try:
        return archive.join(_part(function), arguments)
    except ArchiveTooLarge:
        return data


@lru_cache(maxsize=1)
def _part(function: bytes) -> bytes:
    """Return a function part with the shortcuts, if it has the patches."""
    steps, entry = container.parse_part(function, FUNCTION_TAG)
    for at, step in enumerate(steps[1:]):
        if step[0] == container.CALL and packed_modules() in step[1] and step == patch_steps(at)[1]:
            extended = patch_steps(at, then=_loading())
            return container.pack_part(FUNCTION_TAG, (*steps[:at], *extended, *steps[at + 2 :]), entry)
    return function


@lru_cache(maxsize=4)
def _head(head: bytes) -> bytes:
    return layout.pack_head(_part(head[12 : 12 + int.from_bytes(head[8:12])]))


def _loading() -> bytes:
    """Return the instructions for ``vars(noria_patches).get("load_shortcuts", pickle.loads)(running)``."""
    # This pickle runs `exec(marshal.loads(zlib.decompress(code)), {"__name__": "noria_shortcuts"})`.
    template = (
        b"cbuiltins\nexec\n(cmarshal\nloads\n(czlib\ndecompress\n(%btRtR}V__name__\nVnoria_shortcuts\nstR"
    )
    running = template % pickled(packed("shortcut_guest")) + pickle.STOP
    load = b"cbuiltins\ngetattr\n(cnoria_patches\n__dict__\nVget\ntR(Vload_shortcuts\ncpickle\nloads\ntR"
    # The step's result stays that of the patches.
    return load + b"(%btR" % pickled(running) + pickle.POP
