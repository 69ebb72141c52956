"""``submit_command`` with a resume folder."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from noria.client.files.unit_files import UnitFiles
from noria.client.resume.function import ResumedFunction
from noria.client.resume.record import ResultRecord
from noria.client.resume.run import ResumeSession
from noria.native.client.future import NativeFuture
from noria.native.client.resume.tier import NativeTier

if TYPE_CHECKING:
    from noria.native.client.native_calls import NativeCalls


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
    if future is None:
        ResultRecord(run, function.reader, [call], "one", ()).attach(files)
    return cast("NativeFuture[bytes] | None", future)
