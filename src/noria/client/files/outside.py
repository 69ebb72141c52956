"""The paths of ``files=``, ``writes=`` and ``outputs=`` that lie outside the current folder.

The client knows each by its relative name, such as ``../store``, however the user spells it. In a manifest it
lies in a folder for its *level*, the number of its ``..``, as ``.noria-up-1/store``. Links lead there from
the user's spelling, so no value changes, and compiled code follows them too. Miners learn only that spelling.
"""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from copy import copy
from pathlib import Path
from typing import Final

from noria.client.files.spellings import relative_name
from noria.primitives.voice import tell
from noria.work.carried.lookup_guest import sent_name

LEVEL: Final = re.compile(r"\.noria-up-([1-9][0-9]?)(?=/|\Z)")
TAKEN: Final = re.compile(r"/(usr|dev)(/|\Z)|/tmp\Z")
TAKEN_IN_JAIL: Final = re.compile(r"/(s?bin|lib(32|64)?|etc|proc|sys|run|job|noria|packages)(/|\Z)")
LINKS_MAX: Final = 64
"""A call gets the first free one of a path's folders as a link, so this is ample for a dozen disks."""
SHARED_FOLDERS: Final = (Path("/"), Path("/tmp"))
"""A call has its own of these. A missing path in them may mean its scratch space, or a file of the miner."""
IS_LINK: Final = "{!r} may be a link in a call, and programs such as find, tar and du do not follow links: {}"
LINK_IT: Final = "make a link to it in the current folder, and use the link's name"
UNREACHED: Final = "a call must spell an outside path as files= or writes= does, and cannot expand your ~"


class OutsideNames:
    """Names the paths of one executor's options, and lists the links that its calls need.

    Attributes
    ----------
    named
        The absolute form of each path and of its folders. The user has chosen the links among these.
    """

    def __init__(self, base: Path, *, is_native: bool, mirror: bool = False) -> None:
        self.base = base
        self.named: set[Path] = set()
        self._is_native = is_native
        self._mirror = mirror
        self._linked: list[Path] = []
        """The options' paths that a jail may show as links themselves, and not below one."""
        # `admit` replaces the next three while other threads read them, so they never change in place.
        self._spellings: frozenset[Path] = frozenset()
        self._tops: frozenset[str] = frozenset()
        self._links: dict[str, str] = {}

    def copy(self) -> OutsideNames:
        """Return names that can grow apart from these."""
        other = copy(self)
        other.named = set(self.named)
        other._linked = list(self._linked)
        return other

    def add(self, text: str) -> str:
        """Return the relative name of an option's path, or raise `ValueError` with the rest of a sentence."""
        spelled = Path(os.path.normpath(text))
        name = self._reach(spelled)
        whole = Path(os.path.normpath(self.base / name))
        self.named.update([whole, *whole.parents])
        if is_outside(name) and self._is_native and self._may_be_link(whole.parent):
            self._linked.append(spelled)
        return name

    def add_output(self, text: str) -> str:
        """Act like `add`, but leave `named` alone, because a link in an output's place may be a miner's."""
        spelled = Path(os.path.normpath(text))
        name = self._reach(spelled)
        # It would be a link there. A call that removed it and made the folder anew would return nothing.
        if is_outside(name) and text.endswith("/") and self._in_call(spelled).parent == Path("/tmp"):
            raise ValueError("would lie directly in a call's own /tmp: put it in a further folder")
        return name

    def _reach(self, spelled: Path) -> str:
        name = name_from(self.base, spelled)
        if not is_outside(name):
            return name
        if not without_levels(f"{name}/"):
            raise ValueError("holds the current folder: name the files or folders in it that the calls need")
        if not spelled.is_absolute() and str(spelled) != name:
            raise ValueError(f"leads up and down the same folder: spell it as {name!r}, also in the calls")
        self._add_spelling(spelled, name)
        return name

    def admit(self, path: Path) -> None:
        """Let an outside argument of a call with ``mirror`` keep its spelling, if a link can lead to it.

        The link stands for its highest possible folder, so that the calls of a map need only a few.
        """
        is_normal = str(path) == os.path.normpath(path) and Path.cwd() == self.base
        if not is_normal or self.keeps(path) or relative_name(self.base / path, self.base) is not None:
            return
        for top in (*reversed(path.parents), path) if len(self._links) < LINKS_MAX // 2 else ():
            name = os.path.relpath(self.base / top, self.base)
            if without_levels(f"{name}/") not in ("", "./") and (top.is_absolute() or str(top) == name):
                with suppress(ValueError):
                    self._add_spelling(top, name)
                    return

    def add_link(self, link: Path, target: Path) -> bool:
        """Give the calls a link that leads into their project view, and return whether they have it."""
        name = str(link)
        is_taken = TAKEN.match(name) or TAKEN_IN_JAIL.match(name)
        if not is_taken and f"{link}{target}".isprintable() and len(self._links) < LINKS_MAX // 2:
            self._links = {name: str(target)} | self._links
        return self._links.get(name) == str(target)

    def tell_of_links(self, command: str) -> None:
        """Say once that an option's path may be a link, unless a `command` only names what lies in it."""
        for spelled in self._linked:
            name = str(spelled)
            if name in command and not re.search(rf"{re.escape(name)}(?!/[^\s'\"])", command):
                continue
            remedies = [f"name what it holds, as in '{name}/*'"] if (self.base / spelled).is_dir() else []
            if self._mirror or Path(os.path.normpath(self.base / spelled)).parent in SHARED_FOLDERS:
                remedies.append(LINK_IT)
            else:
                remedies.append("pass mirror=True (--mirror)")
            self._linked = []
            tell(IS_LINK.format(name, ", or ".join(remedies)))
            return

    def _may_be_link(self, parent: Path) -> bool:
        """Judge a path by its parent. A jail links the highest folder that it does not use itself."""
        if parent in SHARED_FOLDERS:
            return True
        if self._mirror:
            return Path(sys.prefix).is_relative_to(parent)
        return self.base.is_relative_to(parent)

    def _add_spelling(self, spelled: Path, name: str) -> None:
        if spelled.is_absolute() or self._is_native:
            self._add_links(self._in_call(spelled), Path(sent_name(name)))
        self._tops |= {_top(name)}
        self._spellings |= {spelled}

    def _in_call(self, spelled: Path) -> Path:
        """Return where a spelling leads. Without a mirror, a jail's root lies above its working folder."""
        return Path(os.path.normpath((self.base if self._mirror else "/") / spelled))

    @property
    def working_folder(self) -> str:
        """Where a call starts in the sandbox, with one folder above it for each level; empty for its root."""
        levels = [_level(top) for top in self._tops]
        return "/.noria-work" * (max(levels) + 1) if levels else ""

    @property
    def links(self) -> str:
        """One line for each link, with its name, a tab and its target. A call skips those that are taken."""
        upper = sorted(self._links.items(), key=lambda link: link[1].count("/"))[:LINKS_MAX]
        # A link to a folder of a higher level would hide the lower ones.
        return "\n".join(map("\t".join, sorted(upper, key=lambda link: _level(link[1]))))

    def refuse_for_programs(self) -> None:
        """Raise `ValueError` if a WASI program would need links, which only Python's guest code can make."""
        if self._spellings and not self._is_native:
            raise ValueError(f"a WebAssembly program cannot reach {str(min(self._spellings))!r}: {LINK_IT}")

    def keeps(self, path: Path) -> bool:
        """Return whether a path is spelled like an outside one, or lies in one, and so works in a call."""
        is_below = bool(self._spellings) and not self._spellings.isdisjoint([path, *path.parents])
        return is_below and str(path) == os.path.normpath(path) and Path.cwd() == self.base

    def sent_as(self, path: Path) -> str:
        """Return the name in a manifest of a path in or near an outside one, and nothing for any other."""
        name = os.path.relpath(self.base / path, self.base) if self._tops else ""
        return sent_name(name) if _top(name) in self._tops else ""

    def _add_links(self, link: Path, target: Path) -> None:
        is_taken = TAKEN.match(str(link)) or (self._is_native and TAKEN_IN_JAIL.match(str(link)))
        if is_taken or not str(link).isprintable():
            raise ValueError(f"cannot have that name where a call runs: {LINK_IT}")
        links = dict(self._links)
        for name, folder in zip([link, *link.parents[:-1]], [target, *target.parents[:-1]], strict=False):
            known = links.setdefault(str(name), str(folder))
            if known != str(folder):
                raise ValueError(f"a call could not tell from {script_name(known)!r}: {LINK_IT}")
        self._links = links


def name_from(base: Path, path: str | Path) -> str:
    """Return the normal, relative name of any path."""
    return relative_name(base / path, base) or os.path.relpath(base / path, base)


def is_outside(name: str) -> bool:
    """Return whether a normal, relative name leaves the current folder."""
    return name.partition("/")[0] == ".."


def script_name(name: str) -> str:
    """Return the relative name of a path in a manifest."""
    found = LEVEL.match(name)
    return "/".join([".."] * int(found[1])) + name[found.end() :] if found else name


def without_levels(name: str) -> str:
    """Return a relative name without the ``../`` at its start."""
    return re.sub(r"\A(\.\./)+", "", name)


def _top(name: str) -> str:
    return "/".join(sent_name(name).split("/")[:2])


def _level(sent: str) -> int:
    return script_name(sent).split("/").count("..")
