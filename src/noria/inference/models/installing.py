"""Decides where a model that the user names comes from: the store, its maker, or the miners."""

from __future__ import annotations

from noria.inference.models.builtin import BUILT_IN, install_built_in
from noria.inference.models.errors import UnknownModel
from noria.inference.models.names import parse_id
from noria.inference.models.store import InstalledModel, ModelStore, is_intact
from noria.primitives.errors import BadArgument
from noria.work.runtimes import Progress
from noria.work.units.ids import ProgramId


def install_without_miners(
    text: str, store: ModelStore, name: str | None, progress: Progress
) -> InstalledModel | ProgramId:
    """Verify an installed model, or download a built-in one. For any other, return the id to fetch.

    `text` is a model's name or id, and `name` its new name on this machine.
    """
    try:
        found: InstalledModel | None = store.find(text)
    except UnknownModel:
        found = store.owner(program) if (program := parse_id(text)) else None
    if found and is_intact(found):
        return found if name is None else store.rename(found, name, progress)
    if built_in := BUILT_IN.get(text.lower()):
        return install_built_in(built_in, store, name=name or text, progress=progress)
    if program := (found.program_id if found else parse_id(text)):
        return program
    raise BadArgument(
        f"'{text}' is neither a built-in name ({', '.join(BUILT_IN)}) nor an id of 64 hexadecimal digits; "
        "for a file or folder, use `noria model import`"
    )
