"""Converts between Solidity's ABI and a Python function. Documents carry `_with_abi` as text."""

from __future__ import annotations

from typing import Any


def _with_abi(function: Any, takes: list[str], returns: str) -> Any:
    """Return a function from abi.encode(arguments) to abi.encode(result)."""
    # The module may have given these names other meanings.
    from builtins import bool, bytes, int, len, list, range, str, tuple, type, zip  # noqa: UP029

    def word(number: int) -> bytes:
        return number.to_bytes(32, signed=True)

    def pack(kinds: list[str], values: Any) -> bytes:
        head = tail = b""
        for kind, value in zip(kinds, values, strict=True):
            if type(value).__module__ == "numpy" and value.dtype.kind not in "mM":
                value = value.tolist()
            if (kind, type(value)) in (("int256", int), ("bool", bool)):
                head += word(value)
                continue
            head += word(32 * len(kinds) + len(tail))
            if kind[-1] == "]" and type(value) in (list, tuple):
                tail += word(len(value)) + pack([kind[:-2]] * len(value), value)
            elif (kind, type(value)) in (("string", str), ("bytes", bytes)):
                data = value.encode() if kind == "string" else value
                tail += word(len(data)) + data + bytes(-len(data) % 32)
            else:
                raise TypeError(f"{kind} was expected, not {type(value).__name__}")
        return head + tail

    def unpack(kind: str, data: bytes, at: int) -> Any:
        number = int.from_bytes(data[at : at + 32], signed=True)
        if kind in ("int256", "bool"):
            return number if kind == "int256" else number == 1
        size, rest = int.from_bytes(data[number : number + 32]), data[number + 32 :]
        if number <= at or size * (32 if kind[-1] == "]" else 1) > len(rest):
            raise ValueError("an offset or a length is out of range")
        if kind[-1] == "]":
            return [unpack(kind[:-2], rest, 32 * index) for index in range(size)]
        return rest[:size].decode() if kind == "string" else rest[:size]

    def call(data: bytes) -> Any:
        try:
            values = [unpack(takes[index], data, 32 * index) for index in range(len(takes))]
            if pack(takes, values) != data:
                raise ValueError("its length, a padding or a value is wrong")
        except ValueError as error:
            return "input", f"the input is not abi.encode({', '.join(takes)}): {error}"
        result = function(*values)
        try:
            return pack([returns], [result])
        except (TypeError, ValueError, OverflowError) as error:
            return "result", str(error)

    return call
