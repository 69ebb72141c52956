"""The executors' options ``resume`` and ``changed``. Only an executor that has them loads the rest."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Literal, TypeAlias

from noria.primitives.errors import InvalidOption

if TYPE_CHECKING:
    from noria.client.files.executor_files import AnyPath, ExecutorFiles
    from noria.client.random_streams import RandomStreams
    from noria.client.resume.run import ResumeSession
    from noria.functions.preludes.clock import RunClock
    from noria.market.requester.verification.policy import VerificationPolicy

Changed: TypeAlias = Literal["rerun", "keep"] | None


def run_of(
    resume: AnyPath | None,
    changed: Changed,
    files: ExecutorFiles,
    streams: RandomStreams,
    policy: VerificationPolicy | None = None,
    *,
    clock: RunClock | None = None,
) -> ResumeSession | None:
    """Validate the options and lock the folder, if any. Raise `InvalidOption` or `ResumeError`."""
    if resume is None and changed is None:
        return None
    if resume is None:
        raise InvalidOption("changed", 'needs a folder of earlier results, such as resume="sweep"')
    if not isinstance(resume, str | os.PathLike) or not os.fspath(resume):
        raise InvalidOption("resume", f'must name a folder, such as "sweep", not {resume!r:.40}')
    if os.path.isfile(resume):  # noqa: PTH113 - it never raises
        raise InvalidOption("resume", f"must name a folder, but {os.fspath(resume)!r:.80} is a file")
    if changed not in (None, "rerun", "keep"):
        raise InvalidOption("changed", f'must be "rerun" or "keep", not {changed!r:.40}')
    if files.sends_output:
        raise InvalidOption(
            "resume",
            "would reuse nothing, because files= holds the output folder or a folder of writes=, which "
            "changes with each result: name only the inputs in files=, and give each call the files that it "
            "edits as Path arguments",
        )
    if files.places is not None:
        files.places.protected.add(resume)
    from noria.client.resume.run import ResumeSession

    run = ResumeSession(resume, changed, files, streams, policy)
    if clock is not None:
        clock.continue_from(run.folder.fact)
    return run
