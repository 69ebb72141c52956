"""Whether an executor's calls see the project."""

from __future__ import annotations

import os
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from noria.account.providers.project_consent import consent_of
from noria.client.files.inputs.trees import is_hidden
from noria.client.files.inputs.withheld import IGNORE_FILE, find_root
from noria.jail.protocol.calls import Call, is_plain_path
from noria.market.requester.inside import current_grant
from noria.native.project.source import ProjectSource
from noria.primitives.voice import Once, tell

if TYPE_CHECKING:
    from noria.native.local import LocalJob
    from noria.native.thread import NativeJobThread

VARIABLE: Final = "NORIA_PROJECT"
NO_CONSENT: Final = "to let a group's machines read and change your project, run `noria network project on`"
ONLY_NAMED: Final = "a program gets only the files that you name, and Noria cannot see if it misses another"
NO_GROUP: Final = "only the machines of a group can see your project"
NO_MACHINE: Final = "too few machines can show calls your project: run `noria doctor` on them"
NO_ROOT: Final = (
    "{!r} is no project, since it holds unrelated files or is no ordinary folder: work in another"
)
UNSERVED: Final = (
    "{!r} is hidden from calls, since it is an environment or a tool's state, or in "
    f"{IGNORE_FILE}: work in another folder"
)
OLD_FOLDER: Final = "this run's folder has results of calls that saw no project: use a new one"


@dataclass(frozen=True, slots=True)
class ProjectChoice:
    """An executor's project, or else the `problem`: a sentence that says why its calls do not see one.

    The absence `is_chosen` if the user has switched the view off, and so needs no advice. The view
    `is_needed` if earlier calls of the run have had it.
    """

    source: ProjectSource | None = None
    problem: str = ""
    is_chosen: bool = False
    is_needed: bool = False
    _told: Once = field(default_factory=Once)

    def tell_program(self) -> None:
        """Say once that a program without the view can miss a file unseen."""
        if self.source is None and not self.is_chosen and self._told.claim(ONLY_NAMED):
            self._told.claim(self.problem)
            tell(f"{ONLY_NAMED}; {self.problem}")

    def tell_of_consent(self) -> None:
        """After a call has missed a file, say once how a group's member can avoid that."""
        if self.problem == NO_CONSENT and self._told.claim(NO_CONSENT):
            tell(f"calls get only the files that you name; {NO_CONSENT}")

    def on_this_machine(self, job: LocalJob) -> ProjectChoice:
        """Return the choice for a local executor, which needs no consent."""
        if self.source is not None and (problem := job.project_problem(self.source.roots)):
            return ProjectChoice(problem=f"this machine cannot show calls your project, because {problem}")
        return self

    def in_job(self, job: NativeJobThread, call: Call) -> ProjectChoice:
        """Return the choice for a connected job. With consent, it waits for the machines' offers."""
        if self.source is None:
            return self
        if not job.facts.is_group:
            return ProjectChoice(problem=NO_GROUP)
        if current_grant() is None and not consent_of(job.facts.genesis_root):
            return ProjectChoice(problem=NO_CONSENT)
        return self if self.is_needed or job.has_project_view(call) else ProjectChoice(problem=NO_MACHINE)


NO_PROJECT: Final = ProjectChoice(is_chosen=True)


def choose_project(mirror: bool | None, saw_project: bool | None = None) -> ProjectChoice:
    """Find the current folder's project, unless the options or the folder rule the view out.

    `saw_project` says whether the stored calls of a resumed run have had the view. If not, the run goes on
    without it: the view names their files differently, so none of them would be recognised.
    """
    if mirror is not None and type(mirror) is not bool:
        raise TypeError(f"mirror must be True or False, not {mirror!r:.40}")
    if mirror is False or os.environ.get(VARIABLE) == "off":
        switch = "mirror=False" if mirror is False else f"{VARIABLE}=off"
        return ProjectChoice(problem=f"{switch} hides your project from calls: remove it", is_chosen=True)
    if saw_project is False:
        return ProjectChoice(problem=OLD_FOLDER)
    return replace(_find_project(), is_needed=bool(saw_project))


def _find_project() -> ProjectChoice:
    try:
        current = Path.cwd()
    except FileNotFoundError:
        return ProjectChoice(problem="the current folder has been deleted")
    root = find_root(current) if is_plain_path(str(current)) else None
    if current_grant() is not None:
        # With its owner's consent, a submitted script finds the name of the submitted folder here.
        root = Path(os.environ.get(VARIABLE, ""))
        if not root.is_absolute():
            return ProjectChoice(problem=f"{NO_CONSENT}, and submit the script again")
        root = root if current.is_relative_to(root) else None
    if root is None:
        return ProjectChoice(problem=NO_ROOT.format(str(current)))
    source = ProjectSource(root)
    standing = source.standing(current)
    # Whoever works in a hidden folder, such as a workflow's ``.test``, means that one.
    if standing == "withheld" and is_hidden(current, root) and not os.path.lexists(root / IGNORE_FILE):
        return ProjectChoice(ProjectSource(current))
    return (
        ProjectChoice(source)
        if standing == "served"
        else ProjectChoice(problem=UNSERVED.format(str(current)))
    )
