"""The project view of one jail, as the node sees it: where it is mounted, and its part in each call."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from noria._core import MachineFailure
from noria.jail import project_folder
from noria.jail.folder import OWN
from noria.jail.gpus.devices import Gpu
from noria.jail.mounts.view import LINKS_MAX, JailMount, View, at_own_path
from noria.jail.project.cache import ProjectCache
from noria.jail.project.handle import ProjectServer
from noria.jail.project.mounting import ProjectMount, try_mounting
from noria.jail.protocol.calls import Call, is_plain_path
from noria.native.bootstrap.references import MODEL_LINK, MODEL_LINKS_VARIABLE, OUTSIDE_VARIABLE

WHOLE: Final = "/.project"
"""Where a jail has the root of the view."""
UNPAID_WAIT_SECONDS: Final = 10
"""A runner outlasts no longer wait for the client between its calls, since a timer could wake it."""
PATIENCE_SECONDS: Final = 1.0
SCRATCH: Final = "changes"
"""The server's folder in that of its jail."""


@dataclass(frozen=True, slots=True)
class ProjectPlaces:
    """Where a jail shows the view.

    Attributes
    ----------
    tops
        The highest free folder above each root. The jail binds these.
    outer
        The same for the other sent paths. Such a name may be a file, so it is a link into `WHOLE`.
    pythons
        The interpreters' folders that lie over the view.
    links
        The client's links into the view and its names for the cache of the sent models, with their targets.
    """

    tops: frozenset[str]
    outer: frozenset[str]
    pythons: frozenset[str]
    links: frozenset[tuple[str, str]]

    @classmethod
    def of(cls, call: Call, view: View, gpus: Sequence[Gpu]) -> ProjectPlaces:
        """Return the places for a stranger's call, or raise `MachineFailure` if the jail needs one itself."""
        outside, inner = (_rows(call, name) for name in (OUTSIDE_VARIABLE, MODEL_LINKS_VARIABLE))
        models = f"{OWN}/files/{inner.pop(MODEL_LINK, '')}"
        links = {f"{call.folder}/{name}": f"{OWN}/files/{target}" for name, target in inner.items()}
        links |= {name: models for name, target in outside.items() if target == MODEL_LINK}
        sent = outside.keys() - links.keys()
        links |= {name: target for name, target in outside.items() if target.startswith("/")}
        # Each folder above a sent path has a line too.
        needed = {*call.project, *(sent - set(map(os.path.dirname, sent)))}
        top_of = {path: view.highest_free(path, gpus, call.project) for path in (*needed, *links)}
        if taken := min((path for path in needed if not top_of[path]), default=""):
            raise MachineFailure(
                f"a call cannot see {taken[:200]!r}, because the jail needs that path itself: "
                "move it, or pass mirror=False"
            )
        tops = frozenset(map(top_of.__getitem__, call.project))
        # A tokenizer holds the name of its cache without needing it, and must also run where that is taken.
        shown = frozenset(row for row in links.items() if top_of[row[0]] and is_plain_path(row[1]))
        pythons = frozenset(map(str, view.pythons_in(call.project)))
        return cls(tops, frozenset(top_of.values()) - tops - {""}, pythons, shown)


def _rows(call: Call, variable: str) -> dict[str, str]:
    lines = filter(None, dict(call.env).get(variable, "").split("\n")[:LINKS_MAX])
    return dict(at_own_path(line, call.folder).rpartition("\t")[::2] for line in lines)


def without_links(call: Call) -> Call:
    """Return a call without the variables from which its bootstrap would make and check links in ``/job``."""
    env = tuple(row for row in call.env if row[0] not in (OUTSIDE_VARIABLE, MODEL_LINKS_VARIABLE))
    return msgspec.structs.replace(call, env=env)


class ShownProject:
    """The server and the mount of the jail in the existing `folder`. Both end with the `stack`.

    Attributes
    ----------
    mounts
        What bubblewrap binds.
    files
        The further files of the jail's own folder.
    root
        After `attach`, the path through which the node reaches the view, also after the jail's death.
    """

    def __init__(
        self,
        cache: ProjectCache,
        owner: Hashable,
        call: Call,
        places: ProjectPlaces,
        niceness: int,
        folder: Path,
        stack: ExitStack,
    ) -> None:
        self.places = places
        self.scratch = folder / SCRATCH
        self.root = folder / "mount"
        self.mounts = [JailMount(Path(f"{self.root}{top}"), top, is_writable=True) for top in places.tops]
        self.mounts += [JailMount(Path(f"{WHOLE}{name}"), name, is_link=True) for name in places.outer]
        self.mounts.append(JailMount(self.root, WHOLE, is_writable=True))
        self.waited = folder / "own" / Path(project_folder.WAITED).name
        self.files = {
            Path(project_folder.PLACES).name: "\n".join([call.folder, WHOLE, *places.tops]).encode(),
            self.waited.name: b"",
        }
        self.mount = ProjectMount(self.root, try_mounting().helper, stack)
        tops = [*places.tops, *places.pythons]
        server = ProjectServer(
            cache,
            owner,
            self.scratch,
            call,
            tops=tops,
            links=[*places.links],
            niceness=niceness,
        )
        self.server = stack.enter_context(closing(server))

    def attach(self) -> None:
        """Give the server the device from the started launcher, or raise `OSError`."""
        with ExitStack() as stack:
            self.server.attach(self.mount.receive(stack))
        self.root = Path(f"/proc/self/fd/{self.mount.receive()}")

    def is_runner_outdated(self, check_stop: Callable[[], None]) -> bool:
        """Return whether the runner may hold something from a file that has changed, such as a module."""
        ends = time.monotonic() + UNPAID_WAIT_SECONDS

        def tick() -> None:
            check_stop()
            if time.monotonic() > ends:
                raise TimeoutError

        with suppress(TimeoutError):
            return self.server.is_runner_outdated(tick)
        return True

    @contextmanager
    def impatiently(self) -> Iterator[None]:
        """Let the node use the view. A request that waits for the client fails, and so do all later ones."""
        is_done = threading.Event()

        def watch() -> None:
            while not is_done.wait(PATIENCE_SECONDS):
                if self.server.silent_seconds:
                    self.server.interrupt()

        threading.Thread(target=watch, name="noria-view", daemon=True).start()
        try:
            yield
        finally:
            is_done.set()


ProjectOpener = Callable[[Path, ExitStack], ShownProject]
