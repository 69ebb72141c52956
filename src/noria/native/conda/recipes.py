"""Read what a user asks of conda: an ``environment.yml``, an explicit lock, or a list of packages.

A file's content decides its kind, and never its name. Nothing here depends on the network.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from noria.jail.conda.channels import INSTALL_EXTRA
from noria.jail.conda.locks import LOCK_LINES_MAX
from noria.jail.protocol.calls import JAILS_VARIABLES
from noria.primitives.decoding import decode_text
from noria.primitives.errors import InvalidOption

if TYPE_CHECKING:
    import yaml

FILE_BYTES_MAX: Final = 256 << 10
CHANNELS_MAX: Final = 16
EXPLICIT: Final = "@EXPLICIT"
PIP_PIN: Final = "# noria-pip: "
"""Precedes ``name==version`` of a wheel in an explicit lock. Conda takes the line for a comment."""
_KEYS: Final = ("channels", "dependencies", "variables")
_IDLE_KEYS: Final = ("name", "prefix", "platforms", "category")
_SYSTEMS: Final = "linux|linux64|unix|x86_64|aarch64|win|win32|win64|osx|osx64|arm64|ppc64le"
_TERM: Final = rf"(?:not )?(?:{_SYSTEMS})"
_SELECTOR: Final = re.compile(rf"{_TERM}(?: (?:and|or) {_TERM})*")
_COMMENT: Final = re.compile(r"#\s*\[([a-z0-9_ ]{1,100})\]")
_TRUE_ON: Final = {
    "linux-64": ("linux", "unix", "linux64", "x86_64"),
    "linux-aarch64": ("linux", "unix", "aarch64"),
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
    """

    specs: tuple[str, ...]
    channels: tuple[str, ...] = ()
    is_explicit: bool = False
    variables: tuple[tuple[str, str], ...] = ()
    notes: tuple[str, ...] = ()
    pip: tuple[str, ...] = ()

    @property
    def digest(self) -> str:
        """Covers all that decides the lock, so a new comment or another order needs no new one."""
        decisive = [sorted(self.specs), self.channels, *sorted(self.pip)]
        return hashlib.sha256(json.dumps(decisive).encode()).hexdigest()


def read_text(path: Path) -> str:
    """Return a small file's text with plain line ends, or raise `RecipeError`."""
    try:
        # Refuse a named pipe, because opening it would block.
        if path.exists() and not path.is_file():
            raise RecipeError("is no regular file: name an environment.yml or an explicit lock")
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except FileNotFoundError:
        raise RecipeError(
            "does not exist: name an environment.yml or an explicit lock. In Python, packages go in a list, "
            'such as ["r-base"]'
        ) from None
    except (OSError, ValueError) as error:
        raise RecipeError(f"cannot be read ({error}): check its path and permissions") from error
    if len(data) > FILE_BYTES_MAX:
        raise RecipeError(f"has more than {FILE_BYTES_MAX >> 10} KiB: name an environment.yml")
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
        raise RecipeError(f"is TOML: name an environment.yml, as from `{export}`")
    sections = _mapping(_document(text))
    if "dependencies" not in sections:
        raise RecipeError(
            "has no `dependencies:` with a list of packages: name an environment.yml, or the output of "
            "`conda list --explicit --sha256`"
        )
    notes = [f"ignores `{key:.40}:`" for key in sections if key not in (*_KEYS, *_IDLE_KEYS)][:8]
    entries = _sequence(sections["dependencies"], "dependencies")
    specs = _dependencies(entries, text, subdir, notes)
    pip = _dependencies(_pip_entries(entries), text, subdir, notes)
    if pip:
        # As in conda. It brings Python, and changes nothing if the file has a pip.
        specs.append("pip")
    channels = tuple(_text(each, "a channel") for each in _sequence(sections.get("channels"), "channels"))
    if len(channels) > CHANNELS_MAX:
        raise RecipeError(f"has more than {CHANNELS_MAX} channels: remove some")
    variables = _variables(sections.get("variables"))
    return CondaRecipe(_specs(specs), channels, False, variables, tuple(notes), tuple(pip))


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
        raise RecipeError("is no YAML text of a usual form: name an environment.yml") from None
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


def _dependencies(entries: list[yaml.Node], text: str, subdir: str, notes: list[str]) -> list[str]:
    """Return the packages for a platform. Selectors are mamba's ``sel(linux):`` and ``# [linux]``."""
    specs = []
    if len(entries) > 2 * LOCK_LINES_MAX:
        raise RecipeError(f"has more than {LOCK_LINES_MAX} packages: divide it between the calls")
    for entry in entries:
        if _kind(entry) == "mapping":
            specs += _selected(entry, subdir)
            continue
        spec = _text(entry, "a package")
        # YAML joins an entry with the next lines if these are indented further, or lack their dash.
        if entry.start_mark.line != entry.end_mark.line:
            raise RecipeError(f"has a package of several lines {_line(entry)}: align the dashes of its list")
        rest = text[entry.end_mark.index :][:200].partition("\n")[0]
        comment = _COMMENT.fullmatch(rest.strip())
        if comment and _SELECTOR.fullmatch(comment[1]) and not _holds(comment[1], subdir):
            notes.append(f"leaves out {spec:.60}, which is for [{comment[1]}]")
        else:
            specs.append(spec)
    return specs


def _selected(entry: yaml.Node, subdir: str) -> list[str]:
    specs = []
    for key, value in _mapping(entry).items():
        selector = key.removeprefix("sel(").removesuffix(")")
        if key == "pip":
            continue
        if key != f"sel({selector})" or not _SELECTOR.fullmatch(selector):
            raise RecipeError(f"has `{key:.40}:` {_line(entry)} in place of a package: correct or remove it")
        if _holds(selector, subdir):
            specs.append(_text(value, "a package"))
    return specs


def _holds(selector: str, subdir: str) -> bool:
    def is_true(term: str) -> bool:
        return (term.removeprefix("not ") in _TRUE_ON[subdir]) != term.startswith("not ")

    return any(all(map(is_true, part.split(" and "))) for part in selector.split(" or "))


def _variables(node: yaml.Node | None) -> tuple[tuple[str, str], ...]:
    if node is not None and _kind(node) != "mapping" and not _is_blank(node):
        raise RecipeError(
            f"has no lines of the form `NAME: value` after `variables:` {_line(node)}: write those"
        )
    variables = {name: _text(value, "a variable") for name, value in _mapping(node).items()}
    for name in variables:
        if name in JAILS_VARIABLES:
            raise RecipeError(f"sets {name}, as the jail does itself: remove it from `variables:`")
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name):
            raise RecipeError(f"has {name!r:.40} in place of a variable's name: correct it")
    return tuple(sorted(variables.items()))
