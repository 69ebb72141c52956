"""Whether this user lets a group's machines see the projects of native calls. Each group has one file."""

from __future__ import annotations

from pathlib import Path

from noria.account.providers.saved_network import network_file
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.disk.storage_faults import writing


def consent_of(genesis_root: bytes) -> bool | None:
    """Return the user's answer for a group; None if there is none."""
    return _answer_in(_folder() / genesis_root.hex())


def save_consent(genesis_root: bytes, is_given: bool) -> None:
    """Store the user's answer for a group, or raise `OperationError`."""
    with writing(path := _folder() / genesis_root.hex()):
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomically(path, b"yes" if is_given else b"no", sync="file", mode=PRIVATE)


def _answer_in(path: Path) -> bool | None:
    try:
        return {b"yes": True, b"no": False}.get(path.read_bytes())
    except OSError:
        return None


def _folder() -> Path:
    return network_file().with_name("project-consent")
