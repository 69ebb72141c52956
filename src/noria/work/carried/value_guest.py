"""Read a value that has come as a file. Unit ids and resume folders depend on the text of `read_value`.

The file is removed, so the call finds only the user's files. `details` describe an array. The caller is the
runtime's `Program`, which can decode the instances of the user's classes.
"""

from typing import Any


def read_value(name: str, kind: str, *details: Any) -> Any:  # noqa: D103
    import os
    import sys

    with open(name, "rb") as file:  # noqa: PTH123
        if kind in ("bytearray", "ndarray"):
            data: Any = bytearray(os.fstat(file.fileno()).st_size)
            file.readinto(data)
        else:
            data = file.read()
    os.unlink(name)  # noqa: PTH108
    if kind == "ndarray":
        arrays = sys.modules["noria_work.science_guest.arrays"]
        return arrays.from_bytes(details[0].decode(), *details[1:], data)
    if kind == "encoded":
        return sys._getframe(1).f_locals["self"].value(data)
    return data.decode("utf-8", "surrogatepass") if kind == "str" else data
