"""The rule for which of a project's files leave this machine.

It holds for ``noria job submit``, ``noria deploy``, ``files=`` and `Path` arguments. When a folder is sent:

1. **Hidden files stay**, unless a ``hidden://`` entry admits them (`hidden.py`).
2. **Environments stay**, and so do the folders of Noria's own nodes. Their contents show what they are.
3. **In the project's root, what git ignores stays** (`ignored.py`), and so does a link to it. A tracked file
   is never ignored. Any other folder that the user names travels with its ignored files, and so do the paths
   that the sender `keeps`, such as a service's builds.
4. **A key or a token refuses the sending**, unless the user has named that very file. A `Path` argument does
   not count as naming it, because `Path.glob` finds such files too.
5. **A link that leaves the folder refuses it too**, unless the user has named the link or a path behind it.
6. **The entries of ``.noriaignore`` stay in every folder** (`withheld.py`), and so does a link to one. To
   name one refuses the sending.

`trees.scan` applies the rule to a whole folder. For single paths, ask `is_machine_state`, `IgnoredPaths`,
`WithheldPaths` and `FileRule.check`, none of which walks.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from noria._core import find_bytes
from noria.client.files.errors import refusal
from noria.client.files.inputs.ignored import IgnoredPaths, repository_top
from noria.functions.capture.secret_values import secrets_for_files
from noria.primitives.internet.credentials import credential_in, has_form

ENVIRONMENT_MARKS: Final = ("pyvenv.cfg", "conda-meta")
NODE_MARKS: Final = (
    ("network.json", "chain.json", "node-1.toml"),
    ("miner.key.json", "node.toml"),
    ("chain.json", "store/"),
)
"""What the folders of a local network, of a miner or a group's member, and of a node contain."""
OVERLAP_BYTES: Final = 8 << 10
"""A secret of up to this length is found across the border of two chunks. It covers a large RSA key."""
PEM_KEY: Final = b"-----BEGIN ", rb"[A-Z0-9 ]*PRIVATE KEY(?: BLOCK)?-----(?:\s|\\[rn])+[A-Za-z0-9+/]"
KEY_STORE: Final = (re.compile(rb"\A\s*[{[]"), re.compile(rb'"[cC]rypto"\s*:'), re.compile(rb'"kdf"\s*:'))
RAW_KEY: Final = re.compile(rb"\s*(0x)?[0-9a-fA-F]{64}\s*")
CERTAIN: Final = ("a private key", "a key store")
"""The secrets that no harmless file resembles."""


@dataclass(frozen=True, slots=True)
class FileRule:
    """The user's choices, to which the rule applies. All paths are absolute and normal.

    Attributes
    ----------
    project
        The real path of the project's root; None if no file counts as ignored.
    named
        The paths of ``files=`` or ``--files``.
    keeps
        Paths that travel although they are ignored. Unlike `named`, they admit no secret and no link.
    levels_max
        How deeply the receiver lets folders be nested; None if it has no such limit.
    """

    project: Path | None = None
    named: frozenset[Path] = frozenset()
    keeps: frozenset[Path] = frozenset()
    levels_max: int | None = None

    def naming(self, paths: Iterable[Path]) -> FileRule:
        """Return the rule with further `named` paths."""
        return replace(self, named=self.named.union(Path(os.path.normpath(path)) for path in paths))

    def ignored_in(self, real: Path) -> IgnoredPaths | None:
        """Return what is ignored in a sent folder that is or holds the project's root, else None."""
        return IgnoredPaths(real) if self.project and self.project.is_relative_to(real) else None

    def leads_to_named(self, path: Path) -> bool:
        """Return whether a path is a named one, or lies on the way to one."""
        return any(each.is_relative_to(path) for each in self.named)

    def check(self, shown: str, real: str, secret: str | None) -> None:
        """Raise `CannotTravel` if a file holds a `secret_in` it, and the user has not named the file."""
        if secret and real not in map(os.path.realpath, self.named):
            raise refusal(
                shown,
                f"it {'holds' if secret in CERTAIN else 'seems to hold'} {secret}",
                "move it away, or name this very file in files= if the other machines may read it",
            )


def is_project_root(real: Path) -> bool:
    """Return whether a folder that a command names is a whole project, and not a part such as its build."""
    return Path.cwd().is_relative_to(real) or (repository_top(real) or outermost_list(real)) == real


def outermost_list(real: Path) -> Path | None:
    """Return the highest folder with a ``.gitignore``, which marks a project's root without a repository."""
    folders = (*reversed(real.parents), real)
    return next((each for each in folders if os.path.lexists(each / ".gitignore")), None)


def is_environment(folder: str | Path) -> bool:
    """Return whether a folder is a virtual environment, or one of conda."""
    return any(os.path.lexists(f"{folder}/{mark}") for mark in ENVIRONMENT_MARKS)


def is_node_folder(folder: str) -> bool:
    """Return whether a folder holds the keys and the chain of Noria's own nodes."""
    return any(all(os.path.lexists(f"{folder}/{name}") for name in marks) for marks in NODE_MARKS)


def is_machine_state(folder: str) -> bool:
    """Return whether a folder belongs to this machine, and so stays whatever git says."""
    return is_environment(folder) or is_node_folder(folder)


def secret_in(path: str, start: bytes, own: Mapping[bytes, str] | None = None) -> str | None:
    """Name the kind of key or token that the start of a file holds, without quoting it.

    `own` comes from `secrets_for_files`, which a caller with many files asks only once.
    """
    if all(sign.search(start) for sign in KEY_STORE):
        return CERTAIN[1]
    # Without its file's name, such a key looks like any hash.
    if RAW_KEY.fullmatch(start) and "key" in path.rpartition("/")[2].lower():
        return "a key"
    own = secrets_for_files() if own is None else own
    return secret_in_piece(start, own)


def secret_in_piece(piece: bytes, own: Mapping[bytes, str]) -> str | None:
    """Name a secret that counts anywhere in a file. Pieces must overlap by `OVERLAP_BYTES`."""
    if has_form(piece, *PEM_KEY):
        return CERTAIN[0]
    for value, name in own.items():
        if find_bytes(piece, value) is not None:
            return f"the value of your variable {name}"
    return credential_in(piece)


class FileSearch:
    """Searches a file's chunks in their order. See `secret_in` for `own`."""

    def __init__(self, path: str, own: Mapping[bytes, str]) -> None:
        self._path = path
        self._own = own
        self._tail: bytes | None = None
        self._secret: str | None = None

    def add(self, chunk: bytes) -> str | None:
        """Search the next chunk, and name the secret that the file holds so far."""
        if self._tail is None:
            self._secret = secret_in(self._path, chunk, self._own)
        else:
            for piece in self._tail + chunk[:OVERLAP_BYTES], chunk:
                # Some senders refuse only a certain secret, so a doubtful one must not end the search.
                if self._secret not in CERTAIN:
                    self._secret = secret_in_piece(piece, self._own) or self._secret
        self._tail = chunk[-OVERLAP_BYTES:]
        return self._secret
