"""List the files below a path that the user has named, by the rule of `selection.py`."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path, PurePath
from typing import Final, NamedTuple

from noria.client.files.errors import refusal
from noria.client.files.hub.cache import cache_folders, is_blob, repository_of
from noria.client.files.hub.torch_cache import TORCH_SCHEME, is_in_torch_cache
from noria.client.files.inputs.hashing import Version
from noria.client.files.inputs.hidden import NO_HIDDEN, HiddenNames
from noria.client.files.inputs.ignored import IgnoredPaths
from noria.client.files.inputs.returned_links import returned_link_to
from noria.client.files.inputs.selection import FileRule, is_machine_state
from noria.client.files.inputs.withheld import WithheldPaths
from noria.client.files.partials import is_partial
from noria.client.files.spellings import real_path
from noria.functions.capture.origins import CannotTravel
from noria.work.files.manifest import FILES_MAX, FOLDER_BYTES_MAX
from noria.work.units.ids import BlobId
from noria.work.units.sealing import SEALED_FOLDER_BYTES_MAX

HIDDEN: Final = (
    "hidden files and folders often hold secrets",
    "pass settings with env=, or copy a harmless file to a name without a leading dot",
)
IN_TORCH_CACHE: Final = (
    f'name its weights as in files=["{TORCH_SCHEME}resnet18-*"], or all with "{TORCH_SCHEME}*"'
)
LINK_LEAVES: Final = "it is a link that leaves its folder"
TOO_MANY_FILES: Final = f"a call gets at most {FILES_MAX:,} files"
"""The reasons of the refusals whose remedies suit only calls."""
LEAVES: Final = LINK_LEAVES, "copy the target, or pass it as an argument with Path(...).resolve()"
NEVER_WHOLE: Final = re.compile(r"/(\.git|\.noria-[^/]*)\Z")
"""A repository's settings may hold a token, and Noria's own files are no results."""
CACHE: Final = "__pycache__"
LOG_SUFFIX: Final = "-wal"
LOG_MAGICS: Final = (b"\x37\x7f\x06\x82", b"\x37\x7f\x06\x83")
"""The first bytes of SQLite's write-ahead log."""


class LocalFile(NamedTuple):
    """A file at a resolved path, or an empty directory if `version` is None."""

    real: str
    version: Version | None

    @property
    def size(self) -> int:
        """The size in bytes."""
        return self.version.size if self.version else 0


@dataclass(eq=False, slots=True)
class Tree:
    """What a named path holds.

    Attributes
    ----------
    path
        The path as the user gave it.
    files
        The files by what follows that path: nothing for the file itself, otherwise such as ``/a/b.csv``. An
        empty directory ends with ``/``.
    hidden
        The hidden files and folders that are left out.
    ignored, environments, withheld
        The ignored paths, the folders of this machine and the entries of ``.noriaignore`` that are left out,
        named as in `files`.
    rule
        What has chosen the files. None for a model or a data set, which is no part of a project.
    chunks
        The chunk ids by the keys of `files`, once these are hashed.
    details
        The time of each file and of each folder, which ends with ``/``, whether a file is executable,
        and its permissions unless they are the usual ones.
    """

    path: Path
    files: dict[str, LocalFile] = field(default_factory=dict)
    hidden: list[str] = field(default_factory=list)
    chunks: dict[str, tuple[BlobId, ...]] = field(default_factory=dict)
    size: int = 0
    details: dict[str, tuple[int, ...]] = field(default_factory=dict)
    ignored: list[str] = field(default_factory=list)
    environments: list[str] = field(default_factory=list)
    withheld: list[str] = field(default_factory=list)
    rule: FileRule | None = None


def scan(
    path: Path,
    current: Path,
    bytes_max: int,
    skips: Callable[[str], bool] = lambda _: False,
    *,
    named: Container[Path] = (),
    hidden: HiddenNames = NO_HIDDEN,
    rule: FileRule | None = None,
) -> Tree:
    """List an existing path without reading its files. `current` is the resolved current folder.

    `skips` gets each resolved path below it, and may leave that out. The `named` links may lead anywhere.
    A snapshot may lie in Hugging Face's hidden cache, and link to its blobs. Of the hidden files below
    the path, only those that `hidden` admits are listed. A path that goes whole may be hidden itself, and
    its links may lead to whatever is visible in the current folder. With a `rule`, a link that leaves is
    passed over if the rule names it, since the caller lists each named path too.

    Raises
    ------
    CannotTravel
        If the path is hidden, withheld or too large, or if it is or holds a device, a pipe, a link that
        leaves or a database with a write-ahead log. Also if it is unknown which files are ignored.
    """
    tree = Tree(path, rule=rule)
    given = Path("/", *(current / path).parts[1:])
    real = Path(os.path.realpath(given))
    withheld = WithheldPaths(current)
    if rule:
        withheld.check(path, *{os.path.normpath(given), str(real)})
    repository = repository_of(given)
    project = current if given in hidden.whole else None
    # A miner could otherwise return a link to a sent folder, and then get that folder's hidden files.
    is_whole = project is not None and returned_link_to(given, current) is None
    if repository and (real.is_relative_to(repository / "snapshots") or is_blob(real, repository)):
        is_cached = repository.parent in map(Path.resolve, cache_folders())
        if is_hidden(real, repository if is_cached else current):
            raise refusal(path, *HIDDEN)
    elif is_whole:
        pass
    elif (is_hidden(given, current) and project is None) or is_hidden(real, current):
        raise refusal(path, HIDDEN[0], IN_TORCH_CACHE if is_in_torch_cache(real) else HIDDEN[1])
    elif real != given:
        # Links above the current folder belong to the machine's layout, such as /tmp on macOS.
        for step in (given, *(parent for parent in given.parents if current in parent.parents)):
            is_chosen = Path(os.path.normpath(step)) in named
            if (
                not is_chosen
                and step.is_symlink()
                and not Path(os.path.realpath(step)).is_relative_to(step.parent.resolve())
            ):
                raise refusal(path if step is given else step, *LEAVES)

    def admits(found: str) -> bool:
        is_own = is_whole and found.startswith(f"{real}/")
        is_public = hidden.is_public(found) and os.path.isdir(found) and not os.path.islink(found)  # noqa: PTH112, PTH114
        return is_public or hidden.admits(found) or (is_own and not NEVER_WHOLE.search(found))

    _TreeWalk(tree, given, real, skips, admits, project, withheld).run(bytes_max)
    return tree


def scan_project(
    folder: Path,
    rule: FileRule,
    bytes_max: int,
    skips: Callable[[str], bool],
    hidden: HiddenNames = NO_HIDDEN,
) -> Tree:
    """List a real folder as one tree, with the paths in it that the rule names or keeps. See `scan`."""
    links = {step for path in rule.named for step in (path, *path.parents)}
    tree = scan(Path(), folder, bytes_max, skips, hidden=hidden, rule=rule)
    for path in sorted((rule.named | rule.keeps) - {folder}):
        refuse_wide(path, folder)
        part = scan(path.relative_to(folder), folder, bytes_max, skips, named=links, hidden=hidden, rule=rule)
        top = f"/{part.path}"
        for parent in Path(top).parents:
            tree.files.pop(f"{str(parent).rstrip('/')}/", None)
        tree.files |= {top + name: file for name, file in part.files.items()}
        tree.details |= {top + name: row for name, row in part.details.items()}
        tree.hidden += sorted({f"./{name}" for name in part.hidden}.difference(tree.hidden))
        tree.ignored = [name for name in tree.ignored if not f"{name}/".startswith(f"{top}/")]
        tree.withheld = sorted({*tree.withheld, *(top + name for name in part.withheld)})
        environments = {*tree.environments, *(top + name for name in part.environments)}
        tree.environments = sorted(environments - {top})
    tree.size = sum(file.size for file in tree.files.values())
    check_size(tree.path, len(tree.files), tree.size, bytes_max)
    return tree


def named_in(folder: Path, names: Iterable[str]) -> frozenset[Path]:
    """Return the paths that a command's ``--files`` names in a real folder, or raise `ValueError`."""
    paths = {name: Path(os.path.normpath(folder / name)) for name in names}
    for name, path in paths.items():
        if not path.is_relative_to(folder) or not os.path.lexists(path):
            raise ValueError(
                f"--files names {name!r:.80}, which is not in {folder}: only this folder is sent"
            )
    return frozenset(paths.values())


def refuse_wide(path: Path, current: Path) -> None:
    """Raise `CannotTravel` for a path that is or holds the current folder or the home folder."""
    if os.path.isdir(path):  # noqa: PTH112 - it never raises
        real = real_path(path)
        for name, folder in (("current", current), ("home", Path.home())):
            if real_path(folder).is_relative_to(real):
                raise refusal(
                    path,
                    f"it is or holds the {name} folder, all of which would go to the miners",
                    "name what the calls need with files=[...], or pass str(path) if only the name matters",
                )


def detail_of(status: os.stat_result) -> tuple[int, ...]:
    """Return a file's row in `Tree.details`."""
    row = status.st_mtime_ns, bool(status.st_mode & stat.S_IXUSR)
    mode = status.st_mode & 0o777
    return row if mode in (0o644, 0o755) else (*row, mode)


def check_size(what: object, files: int, size: int, bytes_max: int) -> None:
    """Raise `CannotTravel` if one folder cannot hold so many files or bytes."""
    remedy = "split the data, and pass each call only its part as a Path argument"
    if files > FILES_MAX:
        raise refusal(what, TOO_MANY_FILES, f"pack them in an archive, or {remedy}")
    if size > bytes_max:
        if bytes_max == FOLDER_BYTES_MAX:
            remedy += ". NativeExecutor takes more, but verifies nothing"
        call = "a call"
        if bytes_max == SEALED_FOLDER_BYTES_MAX:
            call = "a confidential call"
            remedy = f"compress them, for example as .csv.gz, or {remedy}"
        raise refusal(what, f"{call} gets at most {bytes_max >> 20:,} MiB of files", remedy)


def amount_of(trees: Iterable[Tree]) -> str:
    """Describe the number and the size of some trees' files. Links to one file add nothing to an upload."""
    files = [file for tree in trees for file in tree.files.values() if file.version is not None]
    size = sum(file.size for file in set(files))
    amount = f"{size / 1e6:,.1f} MB" if size >= 100_000 else f"{size:,} bytes"
    return f"{len(files):,} file{'' if len(files) == 1 else 's'}, {amount}"


class _FoundPath(NamedTuple):
    """A path by its key in `Tree.files` and its real name, with the real folders on the way to it."""

    name: str
    real: str
    above: tuple[str, ...]


class _TreeWalk:
    """Fills a tree from the `given` path, whose real name is `root`.

    Only a tree that goes whole has a `project`, in which its links may end. An ignored folder is never
    listed. To start git only once for each level, paths wait until all others are done.
    """

    def __init__(
        self,
        tree: Tree,
        given: Path,
        root: Path,
        skips: Callable[[str], bool],
        admits: Callable[[str], bool],
        project: Path | None,
        withheld: WithheldPaths,
    ) -> None:
        self._tree = tree
        self._given = os.path.normpath(given)
        self._root = root
        self._skips = skips
        self._admits = admits
        self._project = project
        self._withheld = withheld
        self._ignored: IgnoredPaths | None = tree.rule.ignored_in(root) if tree.rule else None
        self._pending = [_FoundPath("", str(root), ())]
        self._waiting: list[_FoundPath] = []

    def run(self, bytes_max: int) -> None:
        tree = self._tree
        while self._pending:
            found = self._pending.pop()
            shown = f"{tree.path}{found.name}"
            try:
                shown.encode()
                self._visit(found, shown)
            except UnicodeEncodeError:
                raise refusal(shown, "its name is not UTF-8", "rename it") from None
            except OSError as error:
                reason = f"it cannot be read ({error.strerror})"
                raise refusal(shown, reason, "repair or remove it") from error
            if self._waiting and not (self._ignored and self._pending):
                self._release()
            # The latest folder may yet turn out not to be empty.
            count = len(tree.files) + max(len(self._pending) - 1, 0)
            check_size(tree.path, count, tree.size, bytes_max)

    def _release(self) -> None:
        """Let the waiting paths go on, unless they are ignored."""
        ignored = self._ignored.among([each.real for each in self._waiting]) if self._ignored else ()
        for found in self._waiting:
            if found.real in ignored:
                self._tree.ignored.append(found.name)
            else:
                self._pending.append(found)
        self._waiting.clear()

    def _visit(self, found: _FoundPath, shown: str) -> None:
        tree = self._tree
        name, real, above = found
        status = os.lstat(real)
        # An output that goes whole may be an environment that the next call needs.
        may_stay = name and tree.rule and self._project is None and not stat.S_ISREG(status.st_mode)
        if may_stay and is_machine_state(real):
            tree.environments.append(name)
            return
        if stat.S_ISLNK(status.st_mode):
            self._follow(found, shown)
            return
        if real in above:
            raise refusal(shown, "it is a link to a folder above it", "remove the link")
        # A folder counts as empty until one of its entries travels.
        tree.files.pop(f"{name.rpartition('/')[0]}/", None)
        if stat.S_ISDIR(status.st_mode):
            self._list(found, shown)
            tree.files[f"{name}/"] = LocalFile(real, None)
            tree.details[f"{name}/"] = status.st_mtime_ns, False
        elif stat.S_ISREG(status.st_mode):
            tree.files[name] = LocalFile(real, Version.of(status))
            tree.details[name] = detail_of(status)
            tree.size += status.st_size
            if not name or name.endswith(LOG_SUFFIX):
                _refuse_log(shown.removesuffix(LOG_SUFFIX), real.removesuffix(LOG_SUFFIX) + LOG_SUFFIX)
        else:
            raise refusal(shown, "it is a device, pipe or socket", "save its data in a file")

    def _list(self, folder: _FoundPath, shown: str) -> None:
        limit = self._tree.rule.levels_max if self._tree.rule else None
        if limit is not None and shown.removeprefix("./").count("/") >= limit:
            reason = f"it is more than {limit} levels of folders deep"
            raise refusal(f"{shown:.80}…", reason, "pack the deep part in an archive")
        above = (*folder.above, folder.real)
        hidden = []
        for each in os.listdir(folder.real):  # noqa: PTH208
            real = f"{folder.real}/{each}"
            # A result that is still arriving is none of the user's files.
            if is_partial(each):
                continue
            if each.startswith(".") and not self._admits(real):
                hidden.append(f"{shown}/{each}")
            elif not self._skips(real) and not self._withholds(f"{folder.name}/{each}", real):
                # A hidden file that has come so far is one that the user has named.
                line = self._pending if each.startswith(".") and os.path.isfile(real) else self._waiting  # noqa: PTH113
                line.append(_FoundPath(f"{folder.name}/{each}", real, above))
        self._tree.hidden += sorted(hidden)

    def _withholds(self, name: str, real: str) -> bool:
        """Return whether an entry stays, and note that. Behind a link, it has two names."""
        if is_withheld := bool(self._tree.rule) and any(
            map(self._withheld.list_of, {self._given + name, real})
        ):
            self._tree.withheld.append(name)
        return is_withheld

    def _follow(self, link: _FoundPath, shown: str) -> None:
        """Put a link's target in its place. Git is asked about that too."""
        rule = self._tree.rule
        if self._withholds(link.name, os.path.realpath(link.real)):
            return
        try:
            target = _target(shown, link.real, self._root, self._project)
        except CannotTravel as error:
            path = Path(os.path.normpath(f"{self._given}{link.name}"))
            if not (error.reason == LINK_LEAVES and rule and rule.leads_to_named(path)):
                raise
        else:
            line = self._waiting if target.startswith(f"{self._root}/") else self._pending
            line.append(link._replace(real=target))


def _refuse_log(database: str, log: str) -> None:
    """Refuse a database whose latest rows a call would silently miss."""
    start = b""
    with suppress(OSError):
        if stat.S_ISREG(os.lstat(log).st_mode):
            with Path(log).open("rb") as file:
                start = file.read(4)
    if start in LOG_MAGICS:
        raise refusal(
            database,
            f"its latest changes may be only in SQLite's {LOG_SUFFIX} file",
            "run `pragma wal_checkpoint(truncate)` on it first, and close it if a call changes it",
        )


def _target(shown: str, link: str, root: Path, project: Path | None) -> str:
    target = Path(os.path.realpath(link, strict=True))
    repository = repository_of(Path(link))
    if repository and is_blob(target, repository) and not _has_dot([target.name]):
        return str(target)
    if project is not None and target.is_relative_to(root):
        return str(target)
    root = project or root
    if not target.is_relative_to(root):
        raise refusal(shown, *LEAVES)
    if _has_dot(target.relative_to(root).parts):
        raise refusal(shown, f"it is a link to a hidden file, and {HIDDEN[0]}", "copy the target")
    return str(target)


def is_hidden(path: PurePath, current: PurePath) -> bool:
    """Whether a path has a hidden part that the current folder does not share."""
    # Few paths have any, and the comparison takes longer than reading a small file.
    return _has_dot(path.parts) and _has_dot(path.relative_to(os.path.commonpath([path, current])).parts)


def _has_dot(parts: Iterable[str]) -> bool:
    return any(part.startswith(".") and part != ".." for part in parts)
