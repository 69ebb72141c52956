"""The names and ids by which users refer to models. A name is only known to the machine that gave it."""

from __future__ import annotations

import re
from pathlib import Path

from noria.inference.models.errors import InvalidModelName, shown
from noria.primitives.types import Hash32
from noria.work.units.ids import ProgramId


def parse_id(text: str) -> ProgramId | None:
    """Return the id that `text` spells, with or without ``0x``, or None."""
    match = re.fullmatch(r"(?:0x)?([0-9a-f]{64})", text.strip().lower())
    return ProgramId(Hash32(bytes.fromhex(match[1]))) if match else None


def parse_name(text: str) -> str:
    """Return a name in lower case, or raise `InvalidModelName`. Names are too short to be taken for ids."""
    name = text.strip().lower()
    if not re.fullmatch(r"[a-z0-9][a-z0-9._-]{0,59}", name):
        raise InvalidModelName(
            f"'{shown(text)}' is not a valid name; use a letter or digit, then up to 59 of these or . _ -"
        )
    return name


def name_of_file(path: Path) -> str:
    """Derive a valid name from a model's file or folder. It leaves room for a suffix of nine characters."""
    path = path.absolute()
    stem = path.name.lower().removesuffix(".gguf")
    # Hugging Face's cache keeps a model in ``models--MAKER--NAME/snapshots/COMMIT``.
    if path.parent.name == "snapshots" and path.parent.parent.name.startswith("models--"):
        stem = path.parent.parent.name.rpartition("--")[2].lower()
    return re.sub(r"[^a-z0-9._]+", "-", stem)[:50].strip("._-") or "model"
