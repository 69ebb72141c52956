"""``submit_command`` with a resume folder."""

from __future__ import annotations

import json
from functools import lru_cache
from typing import TYPE_CHECKING, Final, cast

from noria.client.files.outside import script_name
from noria.client.files.places import WrittenPlaces
from noria.client.files.unit_files import UnitFiles
from noria.client.resume.function import ResumedFunction
from noria.client.resume.record import ResultRecord
from noria.client.resume.run import ResumeSession
from noria.client.resume.tables import KeyedCall
from noria.native.future import NativeFuture
from noria.native.resume.tier import NativeTier
from noria.primitives.hashes import blake3
from noria.primitives.voice import tell

if TYPE_CHECKING:
    from noria.native.native_calls import NativeCalls

OTHER_TIMES: Final = (
    "{name} has its result from an earlier run, in which its files had the same contents, but other times or "
    "execute bits: if it depends on these, as make and ls -t do, use a new resume folder"
)


def reused_command(
    run: ResumeSession, native: NativeCalls, command: tuple[str, ...], files: UnitFiles
) -> NativeFuture[bytes] | None:
    """Return the future of a finished command, or give its `files` a record and return None."""
    function = ResumedFunction(run, NativeTier(native, run.folder.private, run.folder.id), None)
    # The renamed words are paths again, so that their former names can be found.
    paths = {str(name): name for name in files.renaming.names.values()}
    words = tuple(paths.get(word, word) for word in command)
    call = function.keyed((words, {}), files.inputs, files.renaming)
    future = function.reused(call, (), NativeFuture, files)
    has_changed = _has_other_times(run, call, files, has_bits=native.files.mirror)
    if future is not None and has_changed and files.told.claim(OTHER_TIMES):
        tell(OTHER_TIMES.format(name=command[0]))
    if future is None:
        ResultRecord(run, function.reader, [call], "one", ()).attach(files)
    return cast("NativeFuture[bytes] | None", future)


def _has_other_times(run: ResumeSession, call: KeyedCall, files: UnitFiles, *, has_bits: bool) -> bool:
    """Compare a command's files with those of the first run that had it. Its key lacks times and bits."""
    if not files.details or not call.folder:
        return False
    order = _order_of(files.details, files.places, has_bits=has_bits)
    return run.folder.fact(f"times of {(call.key + call.fingerprint.digest).hex()}", order) != order


@lru_cache(4)
def _order_of(details: bytes, places: WrittenPlaces | None, *, has_bits: bool) -> bytes:
    """Hash the order of the files in time, and their execute bits if these count.

    Unlike the times, the order lasts if a script writes its inputs anew. Calls change the files in `places`
    themselves, so these are left out.
    """
    rows = sorted(
        (time, name, has_bits and is_executable)
        for name, (time, is_executable, *_) in json.loads(details).items()
        if not name.endswith("/") and not (places and places.covers(script_name(name)))
    )
    return blake3(json.dumps([row[1:] for row in rows]).encode())
