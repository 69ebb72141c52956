"""Makes a version from the owner's files, and refuses what hosts cannot run or must not see."""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

import msgspec

from noria.client.files.inputs.hidden import HiddenNames
from noria.client.files.inputs.ignored import IgnoredPaths, repository_top
from noria.client.files.inputs.selection import FileRule, is_project_root, outermost_list, secret_in
from noria.client.files.inputs.trees import CACHE, LINK_LEAVES, TOO_MANY_FILES, named_in, scan_project
from noria.client.files.inputs.withheld import WITHHELD_STAY
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.secret_values import secrets_for_files
from noria.hosting import adapter
from noria.hosting import version as layout
from noria.hosting.client.backups import is_backup
from noria.hosting.client.commands import obeying
from noria.hosting.client.kept_options import NOTHING_KEPT, KeptOptions, about_kept
from noria.hosting.client.requirements import imports, requirements
from noria.hosting.gateway import paths
from noria.hosting.messages import RESPONSE_BYTES_MAX
from noria.hosting.version import CHUNK_BYTES, VERSION_BYTES_MAX, CannotHost, Settings
from noria.primitives.decoding import UndecodableText, decode_text
from noria.primitives.keys import PrivateKey
from noria.work.files.manifest import FILES_MAX, Entry, Folder, InvalidFolder
from noria.work.units.ids import BlobId, blob_id

SCRIPTS: Final = ("wsgi.py", "app.py", "main.py", "application.py", "server.py", "asgi.py")
BESIDE_SCRIPT: Final = ("static", "templates", "views")
MODULES: Final = "node_modules"
WELL_KNOWN: Final = ".well-known"
"""The one hidden folder that is meant for visitors (RFC 8615)."""
SQLITE: Final = b"SQLite format 3\0"
PRIVATE: Final = (".py", ".pyc", ".db", ".sqlite", ".sqlite3", ".sql", ".env")
"""A static site would publish these."""
VARIABLE: Final = re.compile(
    r"""\s*(?:\#.*|(?:export[ \t]+)?([A-Za-z_]\w*)[ \t]*=[ \t]*
    (?:"((?:\\[\s\S]|[^"\\])*)"|'([^']*)'|(?!["'\s]|(?<=\s)\#)(.+?))?(?:[ \t]+\#.*)?)[ \t]*(?:\n|\Z)""",
    re.VERBOSE,
)
NAMES_SHOWN: Final = 20


@dataclass(frozen=True, slots=True)
class Packed:
    """The version made from `path`, with its chunks. `lines` tell the owner what it holds and leaves out."""

    path: Path
    version: Folder
    settings: Settings
    chunks: dict[BlobId, bytes]
    lines: list[str]

    def read(self, chunk: BlobId, /) -> bytes:
        """Return a chunk of the version."""
        return self.chunks[chunk]

    def obeying(self, key: PrivateKey) -> Packed:
        """Return a version that runs the commands of a `command_key`, if this is a Python application."""
        if self.settings.kind != "python":
            return self
        version, chunks = obeying(key, self.version, self.chunks)
        return replace(self, version=version, chunks=chunks)


@dataclass(slots=True)
class OwnFiles:
    """The owner's `files` by their paths in a version, and what is `ignored`, `withheld` or `left_out`."""

    files: dict[str, bytes] = field(default_factory=dict)
    ignored: list[str] = field(default_factory=list)
    left_out: list[str] = field(default_factory=list)
    withheld: list[str] = field(default_factory=list)


def pack(
    target: str,
    env_file: Path | None = None,
    entry: str = "",
    kept: KeptOptions = NOTHING_KEPT,
    *,
    named: Sequence[str] = (),
    sends_ignored: bool = False,
) -> Packed:
    """Pack a script, a folder or a ``.wasm`` file, or raise `CannotHost`.

    `entry` names the application as ``module:name``. So does a `target` such as ``app.py:name``, or
    ``module:name`` for the current folder. Without either, the `kept` entry applies if its module is there.
    See `rule_for` for the other options.
    """
    path = Path(target)
    if ":" in target and not path.exists():
        first, _, name = target.rpartition(":")
        path, entry = (
            (Path(first), f"{Path(first).stem}:{name}") if first.endswith(".py") else (Path(), target)
        )
    if not path.exists():
        raise CannotHost(f"{path} does not exist")
    if not path.is_dir() and path.suffix not in (".py", ".wasm"):
        raise CannotHost(f"{path} is no application; name a Python script, a folder or a .wasm file")
    variables = read_variables(env_file) if env_file else {}
    found = _own_files(path, named, sends_ignored=sends_ignored)
    own = {name: _without_wal(data) for name, data in found.files.items()}
    remarks = []
    if not entry and kept.entry and _has_module(path, own, kept.entry):
        entry = kept.entry
        remarks += about_kept(kept.flags())
    elif not entry and kept.entry:
        remarks.append(f"the earlier --entry {kept.entry} does not apply to {path}, so it is forgotten")
    options = KeptOptions(entry=entry or None)
    entry = entry or (path.stem if path.is_file() else _find_entry(own))
    lines = about_files(found, variables) + remarks
    files = {layout.FILES + name: data for name, data in own.items()}
    if path.is_file() and path.suffix == ".wasm":
        settings = Settings("wasi", "", variables)
        files = {layout.PROGRAM: own[path.name]}
    elif entry:
        if options.entry:
            files[layout.OPTIONS] = options.encode()
        settings = Settings("python", entry, variables)
        packages, about = requirements(path if path.is_dir() else path.parent, own)
        lines += about
        if large := [name for name in sorted(own) if len(own[name]) >= RESPONSE_BYTES_MAX]:
            lines.append(
                f"warning: a response has less than {RESPONSE_BYTES_MAX >> 20} MiB, so visitors cannot "
                f"download {_some(large)}; put downloads into a static site"
            )
        files |= {layout.PACKAGES + name: data for name, data in packages.items()}
        files |= {
            layout.ADAPTER + file.name: file.read_bytes() for file in Path(*adapter.__path__).glob("[!.]*.py")
        }
    else:
        if found.ignored and "index.html" not in own:
            raise CannotHost(f"{path} has no index.html, app.py or wsgi.py; {about_ignored(found.ignored)}")
        _check_site(path, own, variables)
        if not sends_ignored:
            _refuse_ignored_pages(path, own, named)
        settings = Settings("static")
        lines += _about_routes(own)
    files[layout.SETTINGS] = encode_settings(settings)
    if settings.kind == "python":
        # It tells the adapter an update from a repeated start-up.
        hashes = (name.encode(errors="replace") + blob_id(files[name]) for name in sorted(files))
        files["noria/digest"] = blob_id(b"".join(hashes)).hex().encode()
    version, chunks = chunked(files)
    kind = {"python": f"the Python application {entry}", "wasi": "a WASI program", "static": "a static site"}
    return Packed(
        path, version, settings, chunks, [f"{kind[settings.kind]}, {version.size / 2**20:.1f} MiB", *lines]
    )


def about_files(own: OwnFiles, variables: dict[str, str]) -> list[str]:
    """Tell the owner which of its files and variables the hosts get."""
    lines = [f"files: {_some(sorted(own.files, key=lambda name: (name.count('/'), name)))}"]
    if own.left_out:
        lines.append(f"left out: {_some(own.left_out)}")
    if own.ignored:
        lines.append(about_ignored(own.ignored))
    if own.withheld:
        lines.append(WITHHELD_STAY.format(_some(own.withheld)))
    if variables:
        lines.append(f"variables, which the hosts can read: {_some(list(variables))}")
    elif ".env" in own.left_out:
        lines.append("the application gets no variables; pass --env-file .env if it needs those")
    return lines


def about_ignored(names: list[str]) -> str:
    """Name the ignored files, and say how to send them."""
    return f"ignored files stay here, unless --files names them or you pass --send-ignored: {_some(names)}"


def encode_settings(settings: Settings) -> bytes:
    """Return a version's settings file, or raise `CannotHost`."""
    data = msgspec.json.encode(settings)
    if len(data) > layout.SETTINGS_BYTES_MAX:
        raise CannotHost(
            f"the variables may have {layout.SETTINGS_BYTES_MAX >> 10} KiB; put large data in files"
        )
    return data


def chunked(files: dict[str, bytes]) -> tuple[Folder, dict[BlobId, bytes]]:
    """Return the version with these files and its chunks, or raise `CannotHost`."""
    _check_size({name: len(data) for name, data in files.items()})
    chunks: dict[BlobId, bytes] = {}
    entries = []
    for name, data in files.items():
        pieces = [data[at : at + CHUNK_BYTES] for at in range(0, len(data), CHUNK_BYTES)]
        entries.append(Entry(name, len(data), tuple(map(blob_id, pieces))))
        chunks.update(zip(entries[-1].chunks, pieces, strict=True))
    try:
        return Folder(entries, CHUNK_BYTES, secrets.token_bytes(32)), chunks
    except InvalidFolder as error:
        raise CannotHost(str(error)) from None


def read_variables(path: Path) -> dict[str, str]:
    """Read lines of ``NAME=value``, with comments, quotes and ``export``. Errors never show a value."""
    try:
        text = decode_text(path.read_bytes()).replace("\r\n", "\n").rstrip()
    except UndecodableText as error:
        raise CannotHost(f"{path}, {error}") from None
    variables = {}
    at = 0
    while at < len(text):
        if not (match := VARIABLE.match(text, at)):
            line = text.count("\n", 0, len(text) - len(text[at:].lstrip())) + 1
            raise CannotHost(f"line {line} of {path} is not NAME=value, or lacks its closing quote")
        name, double, single, bare = match.groups("")
        if "${" in double + bare:
            raise CannotHost(f"{name} in {path} refers to a variable; write the value, or use single quotes")
        if name:
            variables[name] = re.sub(r'\\(["\\n])', lambda m: m[1].replace("n", "\n"), double) + single + bare
        at = match.end()
    return variables


def rule_for(folder: Path, named: Iterable[str], *, sends_ignored: bool) -> FileRule:
    """Return the rule for a folder and the paths of ``--files``, which start at the current folder."""
    real = folder.resolve()
    # The owner may have reached the folder through a link.
    given = Path(os.path.abspath(folder))  # noqa: PTH100 - it keeps links
    paths = (Path(os.path.abspath(name)) for name in named)  # noqa: PTH100
    names = (os.path.relpath(path, given) if path.is_relative_to(given) else str(path) for path in paths)
    try:
        return FileRule(None if sends_ignored else real, named_in(real, names))
    except ValueError as error:
        raise CannotHost(str(error)) from None


def read_folder(path: Path, rule: FileRule, top: str = "") -> OwnFiles:
    """Return a folder's files by their paths below `top`, or raise `CannotHost`."""
    if Path.home().resolve().is_relative_to(path.resolve()):
        raise CannotHost(f"{path} is or holds your home folder; give the application a folder of its own")
    return _read(path, rule, top)


def _without_wal(data: bytes) -> bytes:
    """Switch off a database's write-ahead log, which the sandbox lacks and `scan` has found empty."""
    is_wal = data.startswith(SQLITE) and data[18:20] == b"\2\2"
    return data[:18] + b"\1\1" + data[20:] if is_wal else data


def _has_module(path: Path, own: dict[str, bytes], entry: str) -> bool:
    module = entry.partition(":")[0].replace(".", "/")
    if path.is_file():
        return path.name == f"{module}.py"
    return f"{module}.py" in own or f"{module}/__init__.py" in own


def _refuse_ignored_pages(folder: Path, own: Iterable[str], named: Sequence[str]) -> None:
    """Refuse to publish ignored files that lie among a site's other files, unless the owner names them.

    They may be a build, which the site needs, or drafts. A folder that is ignored as a whole is a build.
    """
    real = folder.resolve()
    if is_project_root(real):
        return
    rule = rule_for(folder, named, sends_ignored=True)
    paths = [real / name for name in own]
    # Judged from the site itself, a pattern that covers all of it would not count. Git finds outer lists.
    top = real.parent if repository_top(real) else outermost_list(real) or real.parent
    here = Path.cwd()
    any_name = str(real / "\1")
    try:
        # A list that covers the whole project, such as ``*`` in a home folder, marks no build.
        if top in here.parents and here in real.parents and IgnoredPaths(top).among([str(here)]):
            top = here
        found = IgnoredPaths(top).among([str(real), any_name, *map(str, paths)])
    except CannotTravel as error:
        raise CannotHost(f"cannot send {folder}: {error.reason}; {error.remedy}") from error
    # A pattern such as ``dist/*`` covers all files, but not their folder.
    if str(real) in found or found.issuperset([any_name, *map(str, paths)]):
        return
    unnamed = (path for path in paths if str(path) in found and rule.named.isdisjoint([path, *path.parents]))
    if ignored := sorted(os.path.relpath(path, real) for path in unnamed):
        raise CannotHost(
            f"git ignores {_some(ignored)}, which the site would publish to everybody; move them away, "
            "name them in --files, or pass --send-ignored"
        )


def _own_files(path: Path, named: Sequence[str], *, sends_ignored: bool) -> OwnFiles:
    """Return the files of a target by their paths below ``app/``."""
    if path.is_dir():
        real = path.resolve()
        rule = rule_for(path, named, sends_ignored=sends_ignored or not is_project_root(real))
        return read_folder(path, rule, real.name if (real / "__init__.py").exists() else "")
    folder = path.parent
    real = folder.resolve()
    is_script = path.suffix == ".py"
    rule = rule_for(folder, named, sends_ignored=sends_ignored or not is_script)
    # The owner has named the script, but has not thereby agreed to a secret in it.
    rule = replace(rule, keeps=frozenset([real / path.name]))
    wanted = {path.name, *(BESIDE_SCRIPT if is_script else ())}
    beside = set(os.listdir(folder))  # noqa: PTH208
    while True:
        unwanted = {str(real / name) for name in beside - wanted}
        own = _read(folder, rule, "", unwanted.__contains__, has_well_known=False)
        code = (data for name, data in own.files.items() if name.endswith(".py"))
        tops = {top for data in code for top, _ in imports(data)}
        modules = {f"{top}.py" for top in tops} | {top for top in tops if any(folder.glob(f"{top}/*.py"))}
        if modules & beside <= wanted:
            break
        wanted |= modules
    unsent = beside.difference(wanted, (CACHE, MODULES), (name.partition("/")[0] for name in own.files))
    own.left_out = sorted(unsent.union(own.left_out)) if is_script else []
    return own


def _read(
    folder: Path,
    rule: FileRule,
    top: str,
    is_unwanted: Callable[[str], bool] = lambda _: False,
    *,
    has_well_known: bool = True,
) -> OwnFiles:
    """Read a folder, and put its files below `top`. Without `has_well_known`, that at its top stays."""
    root = folder.resolve()
    skipped = set()

    def skips(real: str) -> bool:
        if is_unwanted(real) or real.endswith(("-shm", ".pyc", f"/{CACHE}")):
            return True
        if is_skipped := real.endswith(f"/{MODULES}") or is_backup(Path(real)):
            skipped.add(os.path.relpath(real, root))
        return is_skipped

    def is_well_known(real: str) -> bool:
        return real.endswith(f"/{WELL_KNOWN}") and (has_well_known or real != str(root / WELL_KNOWN))

    try:
        tree = scan_project(root, rule, 1 << 62, skips, HiddenNames(is_public=is_well_known))
        _check_size({str(folder / name[1:]): file.size for name, file in tree.files.items()})
        files = {}
        secrets = secrets_for_files()
        for name, file in tree.files.items():
            data = Path(file.real).read_bytes() if file.version else b""
            rule.check(name[1:], file.real, secret_in(file.real, data, secrets))
            files[(top + name).lstrip("/")] = data
    except CannotTravel as error:
        if error.reason == TOO_MANY_FILES:
            raise CannotHost(
                f"{folder} has more than {FILES_MAX:,} files; move the unused ones away"
            ) from None
        remedy = "name it in --files" if error.reason == LINK_LEAVES else error.remedy
        remedy = remedy.replace("files=", "--files")
        raise CannotHost(f"cannot send {error.what} of {root}: {error.reason}; {remedy}") from None
    files.pop("", None)
    skipped.update(name.removeprefix("./") for name in tree.hidden)
    skipped.update(name[1:] for name in tree.environments)
    ignored, withheld = (sorted(name[1:] for name in names) for names in (tree.ignored, tree.withheld))
    return OwnFiles(files, ignored, sorted(skipped), withheld)


def _find_entry(own: dict[str, bytes]) -> str:
    """Return the module that holds the application, or nothing."""
    groups: list[list[str]] = [[name] for name in SCRIPTS if name in own]
    for file in ("wsgi.py", "__init__.py", *SCRIPTS[1:]):
        names = [name for name in own if name.partition("/")[2] == file]
        groups.append(
            [
                name
                for name in names
                if re.search(rb"(?m)^(def create_app\b|app(lication)?\b *[:=])", own[name])
            ]
        )
    modules = [
        re.sub(r"(/__init__)?\.py$", "", name).replace("/", ".") for name in next(filter(None, groups), [])
    ]
    if len(modules) > 1:
        raise CannotHost(f"{' and '.join(sorted(modules))} look like applications; choose one with --entry")
    return "".join(modules)


def _check_site(path: Path, own: dict[str, bytes], variables: dict[str, str]) -> None:
    other = "for a Python application, pass --entry MODULE:NAME"
    if "index.html" not in own:
        raise CannotHost(f"{path} has no index.html, app.py or wsgi.py; {other}")
    if private := [
        name for name in sorted(own) if name.lower().endswith(PRIVATE) or own[name].startswith(SQLITE)
    ]:
        raise CannotHost(
            f"a static site publishes every file, so move {_some(private)} out of {path}; {other}"
        )
    if variables:
        raise CannotHost("a static site has no variables; leave out --env-file")


def _about_routes(own: dict[str, bytes]) -> list[str]:
    """Say what a static site does with a path that names no file."""
    rules = paths.rules_in(own.get(paths.REDIRECTS, b""))
    if page := paths.fallback_of(own, rules):
        lines = [f"unknown pages show {page}, as a single-page application needs"]
    else:
        lines = ["unknown pages get status 404; for a single-page application, copy index.html to 200.html"]
    if ignored := [rule for rule in rules if not paths.CATCH_ALL.fullmatch(rule)]:
        lines.append(f"warning: gateways ignore these rules of {paths.REDIRECTS}: {_some(ignored)}")
    return lines


def _check_size(sizes: dict[str, int]) -> None:
    if (total := sum(sizes.values())) > VERSION_BYTES_MAX:
        raise CannotHost(
            f"a version may have {VERSION_BYTES_MAX >> 20} MiB, but this one has {-(-total >> 20):,} MiB; "
            f"its largest file is {max(sizes, key=sizes.__getitem__)}"
        )


def _some(names: list[str]) -> str:
    more = f" and {len(names) - NAMES_SHOWN:,} more" if len(names) > NAMES_SHOWN else ""
    return ", ".join(names[:NAMES_SHOWN]) + more
