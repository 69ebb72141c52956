"""Saves a command's options in a node's settings file, which its owner also edits."""

from __future__ import annotations

import json
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import fields
from pathlib import Path
from typing import Any, Final

from noria.node.config import NodeConfig
from noria.node.config_sources import DENY_LISTS, HIDDEN, file_settings, is_unset
from noria.node.errors import InvalidConfiguration
from noria.primitives.decoding import decode_text
from noria.primitives.disk.files import PRIVATE, write_atomically

LIMITS: Final = (
    "job_workers",
    "job_memory_mb",
    "hours",
    "when_idle",
    "cores_per_member",
    "owners",
    "read_mb_per_second",
    "jury",
    "listen",
    "relay",
    "pccs",
    "register_enclave",
    "oracle_deny",
    "oracle_proxy",
    "native_for",
    "native_storage_mb",
    "native_proxy",
)
"""The options that restrict a node. None of them turns a service on, so saving them gives no consent."""


def read_settings(file: Path) -> dict[str, Any]:
    """Return the values in an optional file, or raise `InvalidConfiguration`."""
    return file_settings(file) if file.exists() else {}


def changes_to(saved: Mapping[str, Any], options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options that change the `saved` values. None stands for a return to the default."""
    defaults = {each.name: each.default for each in fields(NodeConfig)}
    changes = {}
    for name, given in options.items():
        value = list(given) if isinstance(given, tuple) else given
        if value == saved.get(name):
            continue
        if is_unset(value) or given == defaults[name]:
            value = None
        elif name in DENY_LISTS:
            value = list(dict.fromkeys([*(saved.get(name) or ()), *given]))
        if value != saved.get(name):
            changes[name] = value
    return changes


def write_settings(file: Path, changes: Mapping[str, Any]) -> None:
    """Replace some settings of a file, and keep its other lines. None removes a setting.

    Raises
    ------
    InvalidConfiguration
        If the file is invalid or cannot be written. It has not changed then.
    """
    if not changes:
        return
    wanted = {name: value for name, value in {**read_settings(file), **changes}.items() if value is not None}
    added = [f"{_line(name, value)}\n" for name, value in changes.items() if value is not None]
    try:
        old = decode_text(file.read_bytes()) if file.exists() else ""
        kept = [text for text in _statements(old) if changes.keys().isdisjoint(tomllib.loads(text))]
        # Keys that follow a table would belong to it.
        new = "".join([*added, *kept])
        if tomllib.loads(new) != wanted:
            raise ValueError("one of the settings is a table")
        # A proxy's URL can hold a password.
        write_atomically(file.resolve(), new.encode(), sync="file", mode=PRIVATE)
    except (OSError, ValueError) as error:
        raise InvalidConfiguration(f"{file} cannot be changed ({error}): edit it") from error


def describe_settings(values: Mapping[str, Any]) -> str:
    """Return settings on one line, in the file's notation and without secrets."""
    secrets = {each.name for each in fields(NodeConfig) if not each.repr}
    # Only a channel's URL can hold a token, and every URL has one of these characters.
    if not {"=", ":", "/"} & set(str(values.get("native_conda"))):
        secrets.discard("native_conda")
    return ", ".join(_line(name, HIDDEN if name in secrets else value) for name, value in values.items())


def describe_limits(config: NodeConfig) -> str:
    """Describe the `LIMITS` that differ from their defaults. The text is empty if there are none."""
    return describe_settings(changes_to({}, {name: getattr(config, name) for name in LIMITS}))


def _line(name: str, value: object) -> str:
    return f"{name} = {json.dumps(value, ensure_ascii=False)}"


def _statements(text: str) -> Iterator[str]:
    """Split valid TOML into lines, but keep the lines of one value together."""
    statement = ""
    for line in text.splitlines(keepends=True):
        statement += line
        with suppress(tomllib.TOMLDecodeError):
            tomllib.loads(statement)
            yield statement
            statement = ""
