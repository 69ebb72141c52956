"""Merges a node's settings from flags, environment variables and a TOML file.

A flag overrides the variable ``NORIA_<NAME>``, which overrides the file, which overrides the default. Errors
name the source of the invalid value.
"""

from __future__ import annotations

import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import MISSING, dataclass, fields
from difflib import get_close_matches
from pathlib import Path
from typing import Any, Final, get_type_hints

from noria.node.config import LIST_MAX, NodeConfig
from noria.node.errors import InvalidConfiguration, InvalidSetting
from noria.primitives.decoding import UndecodableText, decode_text

ENVIRONMENT_PREFIX: Final = "NORIA_"
PASSWORD_VARIABLE: Final = f"{ENVIRONMENT_PREFIX}PASSWORD_FILE"
"""Wallets read this variable too, so it may be set for a node that does not mine."""
TYPO_SIMILARITY: Final = 0.75
"""Similarity (0 to 1) at which a variable counts as a misspelt setting. Other commands' variables score less.
"""
CONFIG_BYTES_MAX: Final = 1 << 20
DENY_LISTS: Final = ("oracle_deny", "gateway_block")
"""These lists add up, because a replaced one would silently lift a ban."""
HIDDEN: Final = "(hidden)"
_MEANT: Final = {"cores": "job_workers", "workers": "job_workers", "memory": "job_memory_mb"}
"""What an owner means by the name of an option, or by ``workers``, which has no effect."""
_TRUE = ("true", "yes", "on", "1")
_FALSE = ("false", "no", "off", "0")


@dataclass(frozen=True, slots=True)
class Setting:
    """A value and its source: ``"flag"``, a variable name, a file name, ``"folder"`` or ``"default"``."""

    name: str
    value: Any
    origin: str


def load_config(
    file: Path | None, environment: Mapping[str, str], flags: Mapping[str, Any]
) -> tuple[NodeConfig, list[Setting]]:
    """Merge the file, the environment and the flags into one configuration.

    Parameters
    ----------
    file
        A TOML file whose keys are fields of `NodeConfig`, or `None`.
    environment
        Variables such as ``NORIA_DATA_DIR``. Commas separate list items.
    flags
        Values by setting name. `None` and empty lists count as unset.

    Returns
    -------
    tuple
        The configuration, and every value with its source.

    Raises
    ------
    InvalidConfiguration
        For the first invalid value. The message names the value and its source.
    """
    hints = get_type_hints(NodeConfig)
    saved = [Setting(name, value, str(file)) for name, value in _known_values(file, hints).items()]
    _check_variables(environment, hints)
    return merge_config([*saved, *from_variables(environment, hints), *from_origin("flag", flags)], file)


def is_unset(value: object) -> bool:
    """Return whether an option has no value."""
    return value in (None, [], ())


def from_origin(origin: str, values: Mapping[str, Any]) -> list[Setting]:
    """Return the values that are set, each with this origin."""
    return [Setting(name, value, origin) for name, value in values.items() if not is_unset(value)]


def from_variables(environment: Mapping[str, str], names: Iterable[str]) -> list[Setting]:
    """Return the values that the environment has for these settings."""
    variables = {name: ENVIRONMENT_PREFIX + name.upper() for name in names}
    return [
        Setting(name, environment[each], each) for name, each in variables.items() if environment.get(each)
    ]


def merge_config(sources: Iterable[Setting], file: Path | None) -> tuple[NodeConfig, list[Setting]]:
    """Return the result of `load_config` for any values. A later one overrides an earlier one."""
    hints = get_type_hints(NodeConfig)
    found: dict[str, tuple[Any, str]] = {}
    for source in sources:
        name = source.name
        latest = (source.value, source.origin)
        if name in DENY_LISTS and name in found:
            lists = [_convert(name, hints[name], *each, file) for each in (found[name], latest)]
            latest = (list(dict.fromkeys(host for hosts in lists for host in hosts)), source.origin)
        found[name] = latest
    # Wallets read this variable too. `NodeConfig` would reject a password file without a miner.
    if "miner_keystore" not in found and found.get("password_file", ("", ""))[1] == PASSWORD_VARIABLE:
        del found["password_file"]
    values = {
        name: _convert(name, hints[name], value, origin, file) for name, (value, origin) in found.items()
    }
    try:
        config = NodeConfig(**values)
    except InvalidSetting as error:
        if error.setting not in found or (origin := found[error.setting][1]) == "flag":
            raise
        raise InvalidConfiguration(f"{origin}: {error}") from None
    settings = [
        Setting(
            each.name,
            getattr(config, each.name) if each.repr or each.name not in found else HIDDEN,
            found[each.name][1] if each.name in found else "default",
        )
        for each in fields(NodeConfig)
        if each.default is not MISSING
    ]
    return config, settings


def file_settings(file: Path) -> dict[str, Any]:
    """Return a file's values as TOML gives them. Raise `InvalidConfiguration` for a wrong name or type."""
    hints = get_type_hints(NodeConfig)
    values = _known_values(file, hints)
    for name, value in values.items():
        _convert(name, hints[name], value, str(file), file)
    return values


def _known_values(file: Path | None, hints: Mapping[str, Any]) -> dict[str, Any]:
    values = _file(file)
    for name in values:
        if name not in hints:
            raise InvalidConfiguration(f"{file}: there is no setting {name!r}{_similar(name, hints)}")
    return values


def _file(path: Path | None) -> dict[str, Any]:
    if path is None:
        return {}
    try:
        with path.open("rb") as file:
            data = file.read(CONFIG_BYTES_MAX + 1)
        if len(data) > CONFIG_BYTES_MAX:
            raise InvalidConfiguration(f"{path}: is longer than {CONFIG_BYTES_MAX} bytes")
        return tomllib.loads(decode_text(data))
    except OSError as error:
        raise InvalidConfiguration(f"{path}: cannot be read ({error.strerror})") from error
    except (tomllib.TOMLDecodeError, UndecodableText, RecursionError) as error:
        raise InvalidConfiguration(f"{path}: invalid TOML: {error}") from None


def _check_variables(environment: Mapping[str, str], hints: Mapping[str, Any]) -> None:
    """Reject misspelt settings. Ignore other variables, which may belong to wallets or other programs."""
    for variable, value in environment.items():
        name = variable.removeprefix(ENVIRONMENT_PREFIX).lower()
        if not value or not variable.startswith(ENVIRONMENT_PREFIX):
            continue
        close = get_close_matches(name, hints, 1, TYPO_SIMILARITY)
        if close and variable != ENVIRONMENT_PREFIX + close[0].upper():
            raise InvalidConfiguration(
                f"{variable}: there is no setting {name!r}; did you mean"
                f" {ENVIRONMENT_PREFIX}{close[0].upper()}?"
            )


def _similar(name: str, known: Mapping[str, Any]) -> str:
    if close := get_close_matches(name, [*known, *_MEANT], 1):
        return f"; did you mean {_MEANT.get(close[0], close[0])!r}?"
    return f"; valid settings: {', '.join(known)}"


def _convert(name: str, kind: Any, value: Any, origin: str, file: Path | None) -> Any:
    where = name if origin == "flag" else f"{origin}: {name}"
    # TOML values are typed, but environment variables are always strings.
    text = origin.startswith(ENVIRONMENT_PREFIX) and isinstance(value, str)
    if name == "oracle_hosts" and isinstance(value, dict):
        if not all(isinstance(address, str) for address in value.values()):
            raise InvalidConfiguration(f'{where}: quote both sides, as in "api.test" = "127.0.0.1:8443"')
        value = [f"{host}={address}" for host, address in value.items()]
    if kind == tuple[str, ...]:
        items = value.split(",") if text else value
        if not isinstance(items, list | tuple) or not all(isinstance(item, str) for item in items):
            raise InvalidConfiguration(f"{where}: {value!r:.80} is not a list of strings")
        if len(items) > LIST_MAX:
            raise InvalidConfiguration(f"{where}: has {len(items)} entries, at most {LIST_MAX} are allowed")
        return tuple(item.strip() for item in items if item.strip())
    if kind in (bool, bool | None):
        if isinstance(value, bool):
            return value
        if text and value.lower() in _TRUE + _FALSE:
            return value.lower() in _TRUE
        raise InvalidConfiguration(f"{where}: {value!r:.80} is neither true nor false")
    if kind in (int, int | None):
        if text and value.strip().isdecimal():
            return int(value)
        if type(value) is not int:
            raise InvalidConfiguration(f"{where}: {value!r:.80} is not an integer")
        return value
    if isinstance(value, Path):
        return value
    if not isinstance(value, str):
        raise InvalidConfiguration(f"{where}: {value!r:.80} is not a string")
    if kind in (str, str | None):
        return value
    path = Path(value).expanduser()
    # Paths in a file are relative to that file, not to the working directory.
    return file.absolute().parent / path if file is not None and origin == str(file) else path
