"""Return the large data of a result in one new file, the *appendix*, without copying it in memory.

In its place, the encoding has the extension `EXTENSION` with a kind, an offset and a size.
`noria.native.client.values.returned` reads it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from pickle import PickleBuffer
from typing import Any, Final

from noria.native.bootstrap.references import FILE_BYTES, VALUE_BYTES_MAX
from noria.work.guest.encoder import Encoder
from noria.work.guest.kinds import UnencodableValue
from noria.work.science_guest import arrays, codec

NAME: Final = ".noria-result"
EXTENSION: Final = "noria.appended"
APPENDED: Final = b"A"
"""Follows the output's magic if the encoding itself ends the appendix. Then comes its length as a u64."""
SMALL_BYTES: Final = 4096
"""Once the encoding is long, data of this size goes to the appendix too. Less would not repay its reading."""
BLOCK_BYTES: Final = 256 << 10
"""The most data that is converted at once. It fits in a processor's cache."""
WITHHELD: Final = "withheld-folder"
"""The client restores the names of its folders only if it finds this word in the encoding."""

Block = bytes | bytearray | memoryview


class PickleBlocks:
    """A file for a pickler, which refers to large values instead of copying them. It is encoded as bytes."""

    def __init__(self) -> None:
        self.blocks: list[Block] = []

    def write(self, data: bytes | bytearray | PickleBuffer) -> None:
        """Keep the next bytes."""
        self.blocks.append(data.raw() if isinstance(data, PickleBuffer) else data)


class Appendix:
    """The large data of the value that is being encoded, and the codec's writers that collect it.

    Attributes
    ----------
    is_open
        Whether it takes data. A call that raises returns no files, so its exception must be encoded whole.
    """

    def __init__(self) -> None:
        self.is_open = False
        self._contents: list[Iterable[Block]] = []
        self._size = 0

    def clear(self) -> None:
        """Forget the data of an earlier encoding."""
        self._contents = []
        self._size = 0

    def finish(self, encoding: bytes) -> bytes:
        """Write the file, if there is data for one. Return what follows the output's magic."""
        # An encoding that has just begun to use the appendix stays in the output.
        is_appended = len(encoding) > 2 * FILE_BYTES
        if is_appended:
            self._add(len(encoding), [encoding])
        if self._contents:
            with Path("/job", NAME).open("xb") as file:
                for content in self._contents:
                    file.writelines(content)
        return APPENDED + len(encoding).to_bytes(8, "little") if is_appended else b"V" + encoding

    def write_bytes(self, encoder: Encoder, value: bytes | bytearray) -> None:
        """Encode bytes or a byte array."""
        if self._takes(encoder, len(value)):
            self._refer(encoder, type(value).__name__, len(value), [value])
        elif isinstance(value, bytes):
            encoder.byte_string(value)
        else:
            encoder.byte_array(value)

    def write_text(self, encoder: Encoder, value: str) -> None:
        """Encode a string."""
        if len(value) < SMALL_BYTES or not self._takes(encoder, len(value)) or WITHHELD in value:
            encoder.string(value)
            return
        size = len(value) if value.isascii() else sum(map(len, _text_blocks(value)))
        self._refer(encoder, "str", size, _text_blocks(value))

    def write_pickle(self, encoder: Encoder, value: PickleBlocks) -> None:
        """Encode the pickle of an object that the codec cannot take apart."""
        size = sum(map(len, value.blocks))
        if self._takes(encoder, size):
            self._refer(encoder, "bytes", size, value.blocks)
        else:
            encoder.byte_string(b"".join(value.blocks))

    def write_array(self, encoder: Encoder, array: Any) -> None:
        """Encode a plain array of NumPy."""
        if self._takes(encoder, array.nbytes):
            layout = arrays.dtype_name(array.dtype), array.flags.fnc, array.shape
            self._refer(encoder, "array", array.nbytes, _array_blocks(array), *layout)
        else:
            codec.write_array(encoder, array, encoder.byte_array)

    def _takes(self, encoder: Encoder, size: int) -> bool:
        # It never stops taking, because a repeated object must not get shorter than it was before.
        is_large = size >= SMALL_BYTES and (self._size > 0 or len(encoder.out) + size >= FILE_BYTES)
        return is_large and self.is_open and not encoder.naming

    def _refer(self, encoder: Encoder, kind: str, size: int, content: Iterable[Block], *layout: Any) -> None:
        parts = kind, self._size, size, *layout
        self._add(size, content)
        encoder.enter(parts, len(parts))
        encoder.out += b"x"
        encoder.text(EXTENSION)
        encoder.varint(len(parts))
        encoder.items(parts)
        encoder.active.pop()

    def _add(self, size: int, content: Iterable[Block]) -> None:
        self._size += size
        if self._size > VALUE_BYTES_MAX:
            # After a reason with this beginning, `object_guest` does not try a pickle.
            raise UnencodableValue(
                f"more than {VALUE_BYTES_MAX:,} bytes of data", "write it to a file, or split the work"
            )
        self._contents.append(content)


def _text_blocks(text: str) -> Iterator[bytes]:
    for start in range(0, len(text), BLOCK_BYTES):
        yield text[start : start + BLOCK_BYTES].encode("utf-8", "surrogatepass")


def _array_blocks(array: Any) -> Iterator[Block]:
    ordered = array.T if array.flags.fnc else array
    elements = ordered.reshape(-1) if ordered.flags.c_contiguous else ordered.flat
    if ordered.flags.c_contiguous and array.dtype.kind != "b" and array.dtype.isnative:
        # `to_bytes` would change nothing.
        yield memoryview(elements.view("u1"))
        return
    step = max(1, BLOCK_BYTES // array.itemsize)
    for start in range(0, array.size, step):
        yield arrays.to_bytes(elements[start : start + step])[2]
