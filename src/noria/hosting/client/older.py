"""Mends packages that are older than the hosts' Python, because applications pin such versions.

Each edit is what a later release of the package does. It changes nothing in a file that lacks its text.
"""

from __future__ import annotations

from typing import Final

EDITS: Final = (
    (
        "django/template/context.py",
        b"duplicate = copy(super())",
        b"duplicate = object.__new__(type(self)); vars(duplicate).update(vars(self))",
    ),
    (
        "sqlalchemy/util/langhelpers.py",
        b"remaining = set(cls.__dict__).difference(",
        b"remaining = {name for name in cls.__dict__ if name[:2] + name[-2:] != '____'}.difference(",
    ),
    (
        "sqlalchemy/util/langhelpers.py",
        b"for k, v in dict_.items():\n            if isinstance(v, int):",
        b"for k, v in dict_.items():\n            if isinstance(v, int) and k != '__firstlineno__':",
    ),
    ("sqlalchemy/util/typing.py", b"cast(Any, Union).__getitem__(types)", b"Union[types]"),
    (
        "typing_extensions.py",
        b"\nno_type_check_decorator = typing.no_type_check_decorator",
        b"\nno_type_check_decorator = getattr(typing, 'no_type_check_decorator', None)",
    ),
)


def mended(files: dict[str, bytes]) -> dict[str, bytes]:
    """Return the packages' files with the edits."""
    files = dict(files)
    for path, old, new in EDITS:
        if path in files:
            files[path] = files[path].replace(old, new)
    return files
