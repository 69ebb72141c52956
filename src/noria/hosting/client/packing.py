"""Makes a version from the owner's files, and refuses what hosts cannot run or must not see."""

from __future__ import annotations

import os
import re
import secrets
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import msgspec

from noria.client.files.inputs.hashing import refuse_keys
from noria.client.files.inputs.trees import LINK_LEAVES, TOO_MANY_FILES, scan
from noria.functions.capture.origins import CannotTravel
from noria.hosting import adapter
from noria.hosting import version as layout
from noria.hosting.client.backups import is_backup
from noria.hosting.client.commands import obeying
from noria.hosting.client.ignored import ignored_files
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
SKIPPED: Final = ("__pycache__", "node_modules")
SKIPPED_MARKS: Final = (("pyvenv.cfg",), ("network.json", "chain.json", "node-1.toml"))
"""The files that mark a virtual environment, and those that mark the folder of ``noria network up``."""
WELL_KNOWN: Final = ".well-known"
"""The one hidden folder that is meant for visitors (RFC 8615)."""
SQLITE: Final = b"SQLite format 3\0"
PRIVATE: Final = (".py", ".pyc", ".db", ".sqlite", ".sqlite3", ".sql", ".env")
"""A static site would publish these."""
RAW_KEY: Final = re.compile(rb"\s*(0x)?[0-9a-fA-F]{64}\s*")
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


def pack(
    target: str,
    env_file: Path | None = None,
    entry: str = "",
    kept: KeptOptions = NOTHING_KEPT,
    *,
    sends_ignored: bool = False,
) -> Packed:
    """Pack a script, a folder or a ``.wasm`` file, or raise `CannotHost`.

    `entry` names the application as ``module:name``. So does a `target` such as ``app.py:name``, or
    ``module:name`` for the current folder. Without either, the `kept` entry applies if its module is there.
    Files that ``.gitignore`` lists are sent with a warning, which `sends_ignored` turns off.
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
    own, left_out = _own_files(path)
    own = {name: _without_wal(data) for name, data in own.items()}
    remarks = []
    if not entry and kept.entry and _has_module(path, own, kept.entry):
        entry = kept.entry
        remarks += about_kept(kept.flags())
    elif not entry and kept.entry:
        remarks.append(f"the earlier --entry {kept.entry} does not apply to {path}, so it is forgotten")
    options = KeptOptions(entry=entry or None)
    entry = entry or (path.stem if path.is_file() else _find_entry(own))
    ignored = [] if sends_ignored else ignored_files(_base_of(path), own)
    remarks += about_ignored([name for name in ignored if name != path.name], is_public=not entry)
    lines = about_files(own, left_out, variables) + remarks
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
        _check_site(path, own, variables)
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


def about_files(own: dict[str, bytes], left_out: list[str], variables: dict[str, str]) -> list[str]:
    """Tell the owner which of its files and variables the hosts get."""
    lines = [f"files: {_some(sorted(own, key=lambda name: (name.count('/'), name)))}"]
    if left_out:
        lines.append(f"left out: {_some(left_out)}")
    if variables:
        lines.append(f"variables, which the hosts can read: {_some(list(variables))}")
    elif ".env" in left_out:
        lines.append("the application gets no variables; pass --env-file .env if it needs those")
    return lines


def about_ignored(names: list[str], *, is_public: bool = False) -> list[str]:
    """Name the ignored files that are sent, because an application may need them, as it does a build."""
    fate = "the site publishes them to everybody" if is_public else "they are sent"
    return [f"warning: .gitignore lists these files, but {fate}: {_some(names)}"] if names else []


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


def read_folder(path: Path, top: str = "") -> tuple[dict[str, bytes], list[str]]:
    """Return a folder's files by their paths below `top`, and the names of what is not sent."""
    if Path.home().resolve().is_relative_to(path.resolve()):
        raise CannotHost(f"{path} is or holds your home folder; give the application a folder of its own")
    return _read(path, "", top)


def _without_wal(data: bytes) -> bytes:
    """Switch off a database's write-ahead log, which the sandbox lacks and `scan` has found empty."""
    is_wal = data.startswith(SQLITE) and data[18:20] == b"\2\2"
    return data[:18] + b"\1\1" + data[20:] if is_wal else data


def _base_of(path: Path) -> Path:
    """Return the folder from which the paths of `_own_files` start."""
    if not path.is_dir():
        return path.parent
    return path.resolve().parent if (path / "__init__.py").exists() else path


def _has_module(path: Path, own: dict[str, bytes], entry: str) -> bool:
    module = entry.partition(":")[0].replace(".", "/")
    if path.is_file():
        return path.name == f"{module}.py"
    return f"{module}.py" in own or f"{module}/__init__.py" in own


def _own_files(path: Path) -> tuple[dict[str, bytes], list[str]]:
    """Return the files by their paths below ``app/``, and the names of what is not sent."""
    real = path.resolve()
    if path.is_dir():
        return read_folder(path, real.name if (real / "__init__.py").exists() else "")
    own, waiting, beside = dict[str, bytes](), [path.name], set(os.listdir(path.parent))  # noqa: PTH208
    is_script = path.suffix == ".py"
    if is_script:
        waiting += BESIDE_SCRIPT
    while waiting:
        if (name := waiting.pop()) in beside:
            beside.remove(name)
            own |= (files := _read(path.parent, name, name)[0])
            tops = {top for file in files if file.endswith(".py") for top, _ in imports(files[file])}
            waiting += [f"{top}.py" for top in tops] + [t for t in tops if any(path.parent.glob(f"{t}/*.py"))]
    return own, sorted(beside.difference(SKIPPED)) if is_script else []


def _read(folder: Path, part: str, top: str) -> tuple[dict[str, bytes], list[str]]:
    """Read a part of a folder, or all of it, and put the files below `top`."""
    path = folder / part
    root = (folder / part).resolve()
    skipped = []

    def skips(real: str) -> bool:
        is_marked = any(all(os.path.lexists(f"{real}/{name}") for name in marks) for marks in SKIPPED_MARKS)
        is_skipped = is_marked or Path(real).name in SKIPPED or is_backup(Path(real))
        if is_skipped and not real.endswith(SKIPPED[0]):
            skipped.append(os.path.relpath(real, root))
        return is_skipped or real.endswith(("-shm", ".pyc"))

    try:
        tree = scan(folder.resolve() / part, folder.resolve(), 1 << 62, skips)
        _check_size({f"{path}{name}": file.size for name, file in tree.files.items()})
        files = {}
        for name, file in tree.files.items():
            data = Path(file.real).read_bytes() if file.version else b""
            _refuse_key(f"{path}{name}", Path(file.real), data)
            files[(top + name).lstrip("/")] = data
    except CannotTravel as error:
        if error.reason == TOO_MANY_FILES:
            raise CannotHost(f"{path} has more than {FILES_MAX:,} files; move the unused ones away") from None
        remedy = "copy the target" if error.reason == LINK_LEAVES else error.remedy
        raise CannotHost(f"cannot send {error.what}: {error.reason}; {remedy}") from None
    files.pop("", None)
    for hidden in map(Path, tree.hidden):
        name = os.path.relpath(hidden, tree.path)
        if hidden.name == WELL_KNOWN and hidden.is_dir() and not hidden.is_symlink():
            found, left_out = _read(hidden, "", f"{top}/{name}")
            files.pop(f"{top}/{name}".removesuffix(WELL_KNOWN).lstrip("/"), None)  # It looked empty.
            files |= found
            skipped += [f"{name}/{each}" for each in left_out]
        else:
            skipped.append(name)
    return files, sorted(skipped)


def _refuse_key(shown: str, real: Path, data: bytes) -> None:
    remedy = "hosts can read every file, so move it away"
    try:
        refuse_keys(shown, data)
    except CannotTravel as error:
        raise CannotHost(f"cannot send {error.what}: {error.reason}; {remedy}") from error
    if "key" in real.name.lower() and RAW_KEY.fullmatch(data):
        raise CannotHost(f"cannot send the path '{shown}': it holds a key; {remedy}")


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
