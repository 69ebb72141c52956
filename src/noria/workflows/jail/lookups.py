"""Notes the modules for which a job's Python programs search outside folders in vain.

A job lacks most of what lies outside the project, and has stand-ins for little of it. Code that catches a
failed import would so take its fallback unnoticed. Only the client knows whether the user has such a module.
"""

from __future__ import annotations

import os
import site
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.workflows.jail.orders import ASIDE, LOOKUPS_MAX, PRIVATE, STATE
from noria.workflows.jail.scratch import TEMPORARY, users_name

FOLDER: Final = f"{PRIVATE}/lookups"
NOTES: Final = f"{FOLDER}/notes"
LISTINGS: Final = f"{FOLDER}/listings"
BOOTSTRAP: Final = "/noria/kit.zip"
"""No step needs the call's bootstrap, whose ``sitecustomize`` would hide a rule's."""
JAILS_OWN: Final = (PRIVATE, "/packages", "/noria", "/.home/.noria-modules")
MINOR_VERSIONS: Final = range(6, 24)
"""Each version of Python 3 has its own folder in the user base."""
OBSERVER: Final = """\
def _observe(own, moved, earlier, notes, unread, partial, listings):
    import os, sys
    from importlib.machinery import BuiltinImporter, FrozenImporter, PathFinder

    sys.path[:] = [entry for entry in sys.path if entry not in unread.get(sys.prefix, ())]
    own = tuple(folder + "/" for folder in own + (sys.prefix, sys.base_prefix))
    noted = set()
    # The program may replace these functions later.
    open_file = os.open
    write = os.write
    close = os.close

    def is_outside(path):
        is_temporary = path.startswith(("/tmp/", "/dev/shm/")) and not path.startswith(earlier)
        if is_temporary and path != "/tmp/" and os.path.isdir(path):
            return False
        return path.startswith(moved) or not path.startswith(own)

    def note(name, texts):
        file = open_file(name, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        write(file, os.fsencode("\\0".join(texts) + "\\0"))
        close(file)

    def note_listing(event, arguments):
        if event in ("os.listdir", "os.scandir"):
            caller = sys._getframe(1).f_globals.get("__name__") or ""
            folder = "." if arguments[0] is None else arguments[0]
            folder = "/proc/self/fd/%d" % folder if isinstance(folder, int) else os.fsdecode(folder)
            if not caller.startswith(("importlib", "_frozen_importlib", "pkg_resources")):
                note(listings, partial.intersection([os.path.realpath(folder)]))

    def outside(entries):
        paths = [path for path in map(os.path.abspath, entries) if is_outside(path + "/")]
        if os.getpid() not in noted and not partial.isdisjoint(paths) and hasattr(sys, "addaudithook"):
            noted.add(os.getpid())
            sys.addaudithook(note_listing)
            note(listings, [str(os.getpid())])
        return paths

    def missed(name, path):
        parents = name.split(".")
        last = parents.pop()
        entries = list(path or ())
        # Only a regular package has a list as its path. Other imports can use any folder of sys.path.
        if not isinstance(path, list):
            entries[:0] = [os.path.join(entry, *parents) for entry in sys.path if isinstance(entry, str)]
        if not outside(entries) or BuiltinImporter.find_spec(name) or FrozenImporter.find_spec(name):
            return []
        passed = []
        is_namespace = False
        for entry in entries:
            spec = PathFinder.find_spec(name, [entry])
            if spec and spec.loader:
                return passed
            is_namespace |= bool(spec)
            passed += [os.path.join(folder, last) for folder in outside([entry])]
        # The standard library probes Jython's org, which no folder of the user's would serve.
        return passed if is_namespace or name == "org" else [place + "/" for place in passed]

    class NoriaObserver:
        @staticmethod
        def find_spec(name, path=None, target=None):
            try:
                new = set(missed(name, path)) - noted
            except (TypeError, KeyError, OSError):
                return None
            if new:
                noted.update(new)
                note(notes, new)

    if not any(getattr(one, "__name__", "") == "NoriaObserver" for one in sys.meta_path):
        sys.meta_path.insert(0, NoriaObserver)
    if __name__ == "sitecustomize":
        later = sys.path[sys.path.index(os.path.dirname(__file__)) + 1 :]
        NoriaObserver.find_spec(__name__, later)
        return PathFinder.find_spec(__name__, later)


_hidden = _observe(*ARGUMENTS)
if _hidden:
    __spec__ = _hidden
    __file__ = _hidden.origin
    __package__ = _hidden.parent
    if _hidden.submodule_search_locations:
        __path__ = _hidden.submodule_search_locations
    exec(_hidden.loader.get_code(__name__))
"""
"""A start-up module. Its finder finds nothing, so imports go on as they would without it.

Python 2 must be able to parse it, and then ignores its `ImportError`. A temporary folder that the job has
made holds nothing of the user's.

A noted path has no ending. It ends with a slash if the import has failed, so that a folder would have served.

Python lists each folder of its search path. If the job sees one only in part, the process therefore notes its
id, and from then on those of its listings that serve no import.
"""


def observe_imports(variables: dict[str, str], partial: Collection[str], *, lacks_user_site: bool) -> None:
    """Let Python 3 note its lookups, if it has its user site or the ``PYTHONPATH`` of these `variables`.

    The job sees only part of the `partial` folders.
    """
    project = os.getcwd()
    moved = f"{project}/{ASIDE}/"
    earlier = tuple(f"{folder}/{name}/" for folder in TEMPORARY for name in os.listdir(folder))
    bases = [os.path.expanduser("~/.local")]
    # The jail's Python must not take the packages of its machine's owner, which may have other versions.
    # Nor must it search a folder that the user's own ignores.
    unread = {sys.prefix: [one for one in site.getsitepackages() if one not in sys.path]}
    if lacks_user_site:
        unread[sys.prefix].append(_site_in(bases[0], sys.version_info.minor))
    arguments = (project, *JAILS_OWN), moved, earlier, NOTES, unread, frozenset(partial), LISTINGS
    os.mkdir(FOLDER)
    module = Path(FOLDER, "sitecustomize.py")
    module.write_text(OBSERVER.replace("ARGUMENTS", ascii(arguments)))
    # A rule may have a default for this variable, so an unset one stays unset.
    if path := variables.get("PYTHONPATH"):
        others = [entry for entry in path.split(":") if entry != BOOTSTRAP]
        variables["PYTHONPATH"] = ":".join([FOLDER, *others])
    # Rules often replace that variable, so the module also lies in each user site.
    if (carried := variables.get("PYTHONUSERBASE", "")).startswith(f"{project}/{STATE}/"):
        bases.append(carried)
    for folder in (_site_in(base, minor) for base in bases for minor in MINOR_VERSIONS):
        os.makedirs(folder, exist_ok=True)
        with suppress(FileExistsError):
            os.symlink(module, f"{folder}/usercustomize.py")


def _site_in(base: str, minor: int) -> str:
    return f"{base}/lib/python3.{minor}/site-packages"


def noted_lookups(users_home: str) -> list[str]:
    """Return the noted paths as the user's machine spells them. One more than the limit means too many."""
    kept = sorted(filter(str.isprintable, _texts_in(NOTES)))[: LOOKUPS_MAX + 1]
    return [_spelled(place, users_home) for place in kept]


def noted_listings() -> tuple[set[str], set[str]]:
    """Return the processes that note their own listings of partial folders, and the folders of these."""
    texts = _texts_in(LISTINGS)
    processes = set(filter(str.isdigit, texts))
    return processes, texts - processes


def _texts_in(name: str) -> set[str]:
    return set(os.fsdecode(Path(name).read_bytes()).split("\0")) - {""} if os.path.exists(name) else set()


def _spelled(place: str, users_home: str) -> str:
    return users_name(os.path.normpath(place), users_home) + "/" * place.endswith("/")
