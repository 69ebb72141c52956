"""Small programs that call ``noria.model_step``, assembled as bytes."""

import struct
from dataclasses import replace

from noria.work.attachments import Attachment, attach
from noria.work.units.ids import blob_id
from tests.work.modules import LOAD, STORE, const, leb, name, place, section

TOKENS, BEST, MEMORY = 1024, 1 << 16, 32 << 16
"""The addresses of the tokens and the results, and the memory's size."""
DROP, STEP = b"\x1a", b"\x10\x02"
RANDOM = const(TOKENS) + const(8) + b"\x10\x03" + DROP


def model_command(body, *more):
    """Functions 0 to 3 are fd_read, fd_write, model_step and random_get. `more` names further ones."""
    wasi, code = name("wasi_snapshot_preview1"), b"\0" + body + b"\x0b"
    imports = [wasi + name("fd_read"), wasi + name("fd_write"), name("noria") + name("model_step")]
    further = [name("noria") + name(each) + b"\0\x01" for each in more]
    return (
        b"\0asm\x01\0\0\0"
        + section(1, b"\x60\0\0", b"\x60\x04\x7f\x7f\x7f\x7f\x01\x7f", b"\x60\x02\x7f\x7f\x01\x7f")
        + section(2, *(each + b"\0\x01" for each in imports), wasi + name("random_get") + b"\0\x02", *further)
        + section(3, b"\0")
        + section(5, b"\0" + leb(MEMORY >> 16))
        + section(7, name("memory") + b"\x02\0", name("_start") + bytes([0, 4 + len(more)]))
        + section(10, leb(len(code)) + code)
    )


def transfer(descriptor, address, length):
    """Read from descriptor 0, or write to another. `length` is code, and the count is left at address 8."""
    vector = const(0) + const(address) + STORE + const(4) + length + STORE
    return vector + b"".join(map(const, (descriptor, 0, 1, 8))) + bytes([0x10, descriptor > 0]) + DROP


STEPS = model_command(
    transfer(0, TOKENS, const(4096))
    + b"\x03\x40" + transfer(0, 32, const(16)) + const(8) + LOAD + b"\x45\x0d\x01"
    + const(BEST - 4) + b"".join(const(at) + LOAD for at in (32, 36, 40, 44)) + STEP + STORE
    + transfer(1, BEST - 4, const(40) + LOAD + const(2048) + b"\x6c" + const(4) + b"\x6a")
    + b"\x0c\0\x0b"
)  # fmt: skip
"""Makes the calls that `steps` encodes. After each it writes the result and the pairs at `BEST`."""


def scores_command(vocabulary):
    """Makes one call that `steps` encodes, to model_scores, and writes the scores at `BEST`."""
    call = b"".join(const(at) + LOAD for at in (32, 36, 40, 44)) + b"\x10\x04" + DROP
    write = transfer(1, BEST, const(40) + LOAD + const(4 * vocabulary) + b"\x6c")
    return model_command(
        transfer(0, TOKENS, const(4096)) + transfer(0, 32, const(16)) + call + write, "model_scores"
    )


def steps(tokens, *calls):
    """The input of `STEPS`: up to 1,024 tokens, which zeros follow, and the four arguments of each call."""
    start = struct.pack(f"<{len(tokens)}I", *tokens).ljust(4096, b"\0")
    return start + b"".join(struct.pack("<4I", *call) for call in calls)


def with_blobs(folder, module, **blobs):
    """Attach blobs to a module, write all of them to `folder`, and return the program's source."""
    entries = [Attachment(label, blob_id(data), len(data)) for label, data in blobs.items()]
    for entry in entries:
        (folder / entry.id.hex()).write_bytes(blobs[entry.name])
    return replace(place(folder, attach(module, entries)), blobs=folder)
