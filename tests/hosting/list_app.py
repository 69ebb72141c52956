"""A WASI application that needs no compiler, and versions in memory."""

from collections.abc import Callable, Mapping

import msgspec

from noria.hosting.version import CHUNK_BYTES, PROGRAM, SETTINGS, Settings
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id
from tests.work.modules import const, leb, name, section

HEAD = b"HTTP/1.1 200 OK\r\n\r\n"
GET = b"GET / HTTP/1.1\r\n\r\n"


def post(number: int) -> bytes:
    return b"POST / HTTP/1.1\r\n\r\n%04d" % number


def version_of(files: Mapping[str, bytes], kind: str) -> tuple[Folder, Callable[[bytes], bytes]]:
    """Return a version, and a reader of its chunks."""
    chunks, entries = {}, []
    for path, data in {SETTINGS: msgspec.json.encode(Settings(kind)), **files}.items():
        pieces = [data[at : at + CHUNK_BYTES] for at in range(0, len(data), CHUNK_BYTES)]
        entries.append(Entry(path, len(data), tuple(map(blob_id, pieces))))
        chunks |= {blob_id(piece): piece for piece in pieces}
    return Folder(entries, CHUNK_BYTES), chunks.__getitem__


def list_app(extra: bytes = b"") -> tuple[Folder, Callable[[bytes], bytes]]:
    """POST appends its last four bytes to a file. POST and GET return the file, and DELETE traps."""

    def load(at: int) -> bytes:
        return const(at) + b"\x28\x02\0"

    def move(function: int, file: bytes, start: bytes, size: bytes, count_at: int) -> bytes:
        vector = const(0) + start + b"\x36\x02\0" + const(4) + size + b"\x36\x02\0"
        return vector + file + const(0) + const(1) + const(count_at) + bytes([0x10, function, 0x1A])

    def if_method(letter: str, code: bytes) -> bytes:
        return const(1024) + b"\x2d\0\0" + const(ord(letter)) + b"\x46\x04\x40" + code + b"\x0b"

    file, item = load(16), load(8) + const(1020) + b"\x6a"
    code = b"\0" + move(0, const(0), const(1024), const(4096), 8)
    code += (
        b"".join(map(const, (3, 0, 32, 5, 1))) + b"\x42\xc2\0\x42\0" + const(0) + const(16) + b"\x10\x02\x1a"
    )
    code += move(0, file, const(8192), const(32_768), 12)
    code += move(1, const(1), const(37), const(len(HEAD)), 20) + move(1, const(1), const(8192), load(12), 20)
    code += if_method("P", move(1, file, item, const(4), 20) + move(1, const(1), item, const(4), 20))
    code += if_method("D", move(1, file, item, const(4), 20) + b"\0") + b"\x0b"
    memory = bytes(32) + b"items" + HEAD
    kinds = b"\x60\x04\x7f\x7f\x7f\x7f\x01\x7f", b"\x60\x09\x7f\x7f\x7f\x7f\x7f\x7e\x7e\x7f\x7f\x01\x7f"
    imports = {"fd_read": b"\0\x01", "fd_write": b"\0\x01", "path_open": b"\0\x02"}
    module = (
        b"\0asm\x01\0\0\0"
        + section(1, b"\x60\0\0", *kinds)
        + section(2, *(name("wasi_snapshot_preview1") + name(each) + kind for each, kind in imports.items()))
        + section(3, b"\0")
        + section(5, b"\0\x01")
        + section(7, name("memory") + b"\x02\0", name("_start") + b"\0\x03")
        + section(10, leb(len(code)) + code)
        + section(11, b"\0" + const(0) + b"\x0b" + leb(len(memory)) + memory)
    )
    return version_of({PROGRAM: module, "app/extra": extra}, "wasi")
