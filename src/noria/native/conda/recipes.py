"""Read what a user asks of conda: an ``environment.yml``, an explicit lock, a ``pixi.lock``, or a list.

A file's content decides its kind, and never its name. Nothing here depends on the network.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from noria.jail.conda.channels import INSTALL_EXTRA
from noria.jail.conda.locks import LOCK_LINES_MAX
from noria.jail.conda.sent import SEARCH_VARIABLE
from noria.jail.protocol.calls import JAILS_VARIABLES
from noria.primitives.decoding import decode_text
from noria.primitives.errors import InvalidOption

if TYPE_CHECKING:
    import yaml

FILE_BYTES_MAX: Final = 256 << 10
PIXI_BYTES_MAX: Final = 32 << 20
"""Such a lock has the metadata of every package for every platform."""
CHANNELS_MAX: Final = 16
EXPLICIT: Final = "@EXPLICIT"
PIP_PIN: Final = "# noria-pip: "
"""Precedes ``name==version`` of a wheel in an explicit lock. Conda takes the line for a comment."""
_KEYS: Final = ("channels", "dependencies", "variables")
_IDLE_KEYS: Final = ("name", "prefix", "platforms", "category")
_PIXI_LOCK: Final = re.compile(r"version: \d+\r?\n(platforms|environments):")
_LISTED: Final = re.compile(r"([\w.-]+)=([\w.+!-]+)=([\w.+]+)")
"""A line of ``conda list --export``."""
_EXTRAS: Final = re.compile(r"(?<=\w)\[[\w, -]+\]")
_SYSTEMS: Final = (
    "linux|linux32|linux64|unix|x86|x86_64|aarch64|win|win32|win64|osx|osx64|arm64|ppc64le|s390x"
)
_TERM: Final = rf"(?:not )*(?:{_SYSTEMS}|true|false)"
_SELECTOR: Final = re.compile(rf"{_TERM}(?: (?:and|or) {_TERM})*")
_COMMENT: Final = re.compile(r"#\s*\[([a-z0-9_ ()]{1,100})\]")
_TRUE_ON: Final = {
    "linux-64": ("true", "linux", "unix", "linux64", "x86", "x86_64"),
    "linux-aarch64": ("true", "linux", "unix", "aarch64"),
}


class RecipeError(Exception):
    """A recipe gives no lock. The message continues a sentence whose subject is the file or the list."""

    def about(self, subject: str) -> InvalidOption:
        """Return the error for the user."""
        return InvalidOption("conda", f"names {subject}, which {self}")


@dataclass(frozen=True, slots=True)
class CondaRecipe:
    """The packages that a user asks for.

    Attributes
    ----------
    specs
        Conda's match specifications, or the URLs of archives if the recipe `is_explicit`.
    pip
        The lines of the ``pip:`` section. Those of an explicit recipe are complete, and need no others.
    notes
        What the user should know of how the file was read.
    places
        Where each package and channel stands, such as "line 7".
    pixi
        The text of a ``pixi.lock``, which only the solver's process can read. `specs` then has its hash.
    """

    specs: tuple[str, ...]
    channels: tuple[str, ...] = ()
    is_explicit: bool = False
    variables: tuple[tuple[str, str], ...] = ()
    notes: tuple[str, ...] = ()
    pip: tuple[str, ...] = ()
    places: Mapping[str, str] = field(default_factory=dict, compare=False)
    pixi: str = ""

    @property
    def is_export(self) -> bool:
        """Whether it pins ``ca-certificates``, as full exports do and handwritten files rarely do."""
        return any(re.match(r"(.*::)?ca-certificates=", spec) for spec in self.specs)

    @property
    def digest(self) -> str:
        """Covers all that decides the lock, so a new comment or another order needs no new one."""
        decisive = [sorted(self.specs), self.channels, *sorted(self.pip)]
        return hashlib.sha256(json.dumps(decisive).encode()).hexdigest()


def lines_to_change(problem: str, places: Mapping[str, str]) -> str:
    """Return a sentence with the places of the packages that a solver's words mention."""
    words = set(re.findall(r"[\w.+-]+(?<!\.)", problem.lower()))
    found = [f"{place} ({name})" for name, place in places.items() if name in words]
    return f" See {', '.join(found[:8])}." if found else ""


def read_text(path: Path) -> str:
    """Return a small file's text with plain line ends, or raise `RecipeError`."""
    try:
        # Refuse a named pipe, because opening it would block.
        if path.exists() and not path.is_file():
            raise RecipeError("is no regular file: name an environment.yml or an explicit lock")
        with path.open("rb") as file:
            is_pixi = _PIXI_LOCK.match(file.peek().decode(errors="replace"))
            limit = PIXI_BYTES_MAX if is_pixi else FILE_BYTES_MAX
            data = file.read(limit + 1)
    except FileNotFoundError:
        raise RecipeError(
            "does not exist: name an environment.yml or an explicit lock. In Python, packages go in a list, "
            'such as ["r-base"]'
        ) from None
    except (OSError, ValueError) as error:
        raise RecipeError(f"cannot be read ({error}): check its path and permissions") from error
    if len(data) > limit:
        raise RecipeError(f"has more than {limit >> 10} KiB: name an environment.yml")
    # Only a comment can usefully hold bytes of another encoding, and the checks refuse them elsewhere.
    text = decode_text(data, is_lossy=True)
    return re.sub(r"\r+\n?", "\n", text)


def recipe_of_list(packages: Iterable[object]) -> CondaRecipe:
    """Return the recipe for packages from conda-forge, or raise `RecipeError`."""
    return CondaRecipe(_specs(packages))


def recipe_of_text(text: str, subdir: str) -> CondaRecipe:
    """Return the recipe in a file's text for the platform `subdir`, or raise `RecipeError`."""
    lines = [line for line in map(str.strip, text.split("\n")) if line and not line.startswith("#")]
    if EXPLICIT in lines:
        pins = tuple(line.removeprefix(PIP_PIN) for line in text.split("\n") if line.startswith(PIP_PIN))
        return CondaRecipe(_specs(line for line in lines if line != EXPLICIT), is_explicit=True, pip=pins)
    if any(re.match(r"\[(tool\.pixi\.)?(workspace|project|dependencies)\]", line) for line in lines):
        export = "pixi workspace export conda-environment environment.yml"
        raise RecipeError(f"is TOML: name the pixi.lock of `pixi lock`, or the file of `{export}`")
    if _PIXI_LOCK.match(text):
        notes = ["takes the default environment, without the manifest's tasks and activation"]
        return CondaRecipe((hashlib.sha256(text.encode()).hexdigest(),), notes=tuple(notes), pixi=text)
    if lines and all(map(_LISTED.fullmatch, lines)):
        return _listed_recipe(text)
    sections = _mapping(_document(text))
    if "dependencies" not in sections:
        raise RecipeError(
            "has no `dependencies:` with a list of packages: name an environment.yml, or the output of "
            "`conda list --explicit --sha256`"
        )
    notes = [f"ignores `{key:.40}:`" for key in sections if key not in (*_KEYS, *_IDLE_KEYS)][:8]
    entries = _sequence(sections["dependencies"], "dependencies")
    specs = {}
    for spec, place in _dependencies(entries, text, subdir, notes).items():
        if _EXTRAS.search(spec):
            notes.append(f"ignores the extras of {spec:.60} in {place}, as conda does: list their packages")
        specs[_EXTRAS.sub("", spec).strip()] = place
    places = dict(specs)
    pip = _dependencies(_pip_entries(entries), text, subdir, notes)
    if pip:
        # As in conda. It brings Python, and changes nothing if the file has a pip.
        specs["pip"] = ""
    listed = _sequence(sections.get("channels"), "channels")
    channels = tuple(_text(each, "a channel") for each in listed)
    places |= {each.value: _line(each).removeprefix("in ") for each in listed}
    if len(channels) > CHANNELS_MAX:
        raise RecipeError(f"has more than {CHANNELS_MAX} channels: remove some")
    variables = _variables(sections.get("variables"))
    return CondaRecipe(_specs(specs), channels, False, variables, tuple(notes), tuple(pip), places | pip)


def _listed_recipe(text: str) -> CondaRecipe:
    """Read the output of ``conda list --export``, which gives pip's packages the build ``pypi_0``."""
    specs: dict[str, str] = {}
    pip = {}
    for number, line in enumerate(text.split("\n"), start=1):
        if (found := _LISTED.fullmatch(line.strip())) and found[3] == "pypi_0":
            pip[f"{found[1]}=={found[2]}"] = f"line {number}"
        elif found:
            specs[found[0]] = f"line {number}"
    return CondaRecipe(_specs(specs), pip=tuple(pip), places=specs | pip)


def _specs(given: Iterable[object]) -> tuple[str, ...]:
    specs = []
    for spec in given:
        if not isinstance(spec, str) or not re.fullmatch(r"[ -~]{1,1000}", spec.strip()):
            raise RecipeError(f'has {spec!r:.60} in place of a package such as "r-base=4.4": correct it')
        specs.append(spec.strip())
        if len(specs) > LOCK_LINES_MAX:
            raise RecipeError(f"has more than {LOCK_LINES_MAX} packages: divide it between the calls")
    if not specs:
        raise RecipeError("lists no package for Linux: add one, or remove the option")
    return tuple(dict.fromkeys(specs))


def _document(text: str) -> yaml.Node | None:
    """Parse YAML into nodes. These keep ``1.10`` as it is written, run no tag, and expand no alias."""
    try:
        import yaml
    except ImportError:
        raise RecipeError(f"needs PyYAML: {INSTALL_EXTRA}") from None
    try:
        node: yaml.Node | None = yaml.compose(text, yaml.BaseLoader)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        remedy = "replace its no-break spaces with plain ones" if "\xa0" in text else "correct it"
        raise RecipeError(f"is no valid YAML in line {line} ({error.problem!s:.100}): {remedy}") from None
    except (yaml.YAMLError, RecursionError, ValueError, OverflowError):
        raise RecipeError("is no YAML text of a usual form: name an environment.yml in UTF-8") from None
    return node


def _line(node: yaml.Node) -> str:
    return f"in line {node.start_mark.line + 1}"


def _is_blank(node: yaml.Node) -> bool:
    return node.value in ("", "~", "null", [])


def _mapping(node: yaml.Node | None) -> dict[str, yaml.Node]:
    """Return a mapping's entries; none for any other node."""
    entries = {}
    for key, value in node.value if node is not None and _kind(node) == "mapping" else ():
        name = _text(key, "a key")
        if name in entries:
            raise RecipeError(f"repeats `{name:.40}:` {_line(key)}: join the two")
        entries[name] = value
    return entries


def _kind(node: yaml.Node) -> str:
    return str(getattr(node, "id", ""))


def _sequence(node: yaml.Node | None, name: str) -> list[yaml.Node]:
    if node is None or _is_blank(node):
        return []
    if _kind(node) != "sequence":
        raise RecipeError(
            f"has no list after `{name}:` {_line(node)}: begin each entry with a dash and a space"
        )
    return [each for each in node.value if not _is_blank(each)]


def _text(node: yaml.Node, what: str) -> str:
    if not isinstance(node.value, str) or "\ufffd" in node.value or not node.value.isprintable():
        raise RecipeError(f"has no plain text for {what} {_line(node)}: correct it, and save it as UTF-8")
    return node.value


def _pip_entries(dependencies: list[yaml.Node]) -> list[yaml.Node]:
    sections = [found["pip"] for found in map(_mapping, dependencies) if "pip" in found]
    if len(sections) > 1:
        raise RecipeError(f"repeats `pip:` {_line(sections[1])}: join the two")
    entries = _sequence(sections[0], "pip") if sections else []
    for entry in entries:
        _text(entry, "a package")
    return entries


def _dependencies(entries: list[yaml.Node], text: str, subdir: str, notes: list[str]) -> dict[str, str]:
    """Return a platform's packages and their places. Selectors are ``sel(linux):`` and ``# [linux]``."""
    specs: dict[str, str] = {}
    if len(entries) > 2 * LOCK_LINES_MAX:
        raise RecipeError(f"has more than {LOCK_LINES_MAX} packages: divide it between the calls")
    for entry in entries:
        place = _line(entry).removeprefix("in ")
        if _kind(entry) == "mapping":
            specs |= dict.fromkeys(_selected(entry, subdir), place)
            continue
        spec = _text(entry, "a package")
        # YAML joins an entry with the next lines if these are indented further, or lack their dash.
        if entry.start_mark.line != entry.end_mark.line:
            raise RecipeError(f"has a package of several lines {_line(entry)}: align the dashes of its list")
        rest = text[entry.end_mark.index :][:200].partition("\n")[0]
        comment = _COMMENT.fullmatch(rest.strip())
        if comment and _holds(comment[1], subdir) is False:
            notes.append(f"leaves out {spec:.60}, which is for [{comment[1]}]")
        else:
            specs[spec] = place
    return specs


def _selected(entry: yaml.Node, subdir: str) -> list[str]:
    specs = []
    for key, value in _mapping(entry).items():
        if key == "pip":
            continue
        holds = _holds(key[3:], subdir) if re.fullmatch(r"sel\(.{1,100}\)", key) else None
        if holds is None:
            raise RecipeError(f"has `{key:.40}:` {_line(entry)} in place of a package: correct or remove it")
        if holds:
            specs.append(_text(value, "a package"))
    return specs


def _holds(selector: str, subdir: str) -> bool | None:
    """Return the value of a selector (CEP 24), or None if the text is none."""

    def is_true(term: str) -> bool:
        *negations, name = term.split()
        return (name in _TRUE_ON[subdir]) != bool(len(negations) % 2)

    if inner := re.search(r"\(([^()]*)\)", selector):
        value = str(_holds(inner[1], subdir)).lower()
        return _holds(f"{selector[: inner.start()]} {value} {selector[inner.end() :]}", subdir)
    selector = " ".join(selector.split())
    if not _SELECTOR.fullmatch(selector):
        return None
    return any(all(map(is_true, part.split(" and "))) for part in selector.split(" or "))


def _variables(node: yaml.Node | None) -> tuple[tuple[str, str], ...]:
    if node is not None and _kind(node) != "mapping" and not _is_blank(node):
        raise RecipeError(
            f"has no lines of the form `NAME: value` after `variables:` {_line(node)}: write those"
        )
    variables = {name: _text(value, "a variable") for name, value in _mapping(node).items()}
    for name, value in _mapping(node).items():
        if name == "PYTHONPATH":
            variables[SEARCH_VARIABLE] = variables.pop(name)
        elif name in JAILS_VARIABLES:
            raise RecipeError(f"sets {name} {_line(value)}, as the jail does itself: remove that line")
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name):
            raise RecipeError(f"has {name!r:.40} in place of a variable's name: correct it")
    return tuple(sorted(variables.items()))
