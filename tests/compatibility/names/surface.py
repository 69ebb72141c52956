"""The names that the manual and ``--help`` show: Python's, commands, JSON-RPC methods and settings.

``surface.json`` holds those of the latest release, whose programs must go on working. To record a release,
run ``python -m tests.compatibility.names.surface`` with its code.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Iterator
from dataclasses import fields
from typing import Any

import typer.main

import noria
import noria.joblib
from noria.cli.main import app
from noria.node.config import NodeConfig
from noria.rpc.methods import registry_for

Surface = dict[str, dict[str, Any]]
Parameters = list[list[str]] | None
"""The name and kind of each parameter, and whether it is required; None for what cannot be called."""


def surface() -> Surface:
    """Describe today's code."""
    return {
        "python": dict(_python()),
        "commands": dict(_commands(typer.main.get_command(app), "noria")),
        "rpc": {
            method.name: [[parameter.name, parameter.required] for parameter in method.params]
            for method in registry_for(development=True, consensus=True)
        },
        "settings": {setting.name: str(setting.type) for setting in fields(NodeConfig)},
    }


def broken(before: Surface, now: Surface) -> list[str]:
    """List what programs written for one surface cannot do with another."""
    found = [
        f"{kind}: {name} is gone" for kind in before for name in before[kind] if name not in now.get(kind, {})
    ]
    kept = [
        (kind, name, old, now[kind][name])
        for kind in before
        for name, old in before[kind].items()
        if name in now.get(kind, {})
    ]
    for kind, name, old, new in kept:
        if kind == "python":
            found += [f"{kind}: {name}{problem}" for problem in _broken_call(old, new)]
        elif kind == "commands":
            found += [f"{kind}: {name} no longer takes {option}" for option in old if option not in new]
            found += [
                f"{kind}: {name} needs {option} now"
                for option, is_required in new.items()
                if is_required and not old.get(option)
            ]
        elif kind == "rpc":
            if [each[0] for each in new[: len(old)]] != [each[0] for each in old]:
                found.append(f"{kind}: {name} takes other parameters")
            if sum(each[1] for each in new) > sum(each[1] for each in old):
                found.append(f"{kind}: {name} needs more parameters")
    return found


def _broken_call(old: Parameters, new: Parameters) -> Iterator[str]:
    if old is None:
        return
    if new is None:
        yield " cannot be called any more"
        return
    kinds = {kind for _, kind, _ in new}
    places = [name for name, kind, _ in new if kind in ("either", "position")]
    for place, name in enumerate(name for name, kind, _ in old if kind in ("either", "position")):
        if places[place : place + 1] != [name] and "*" not in kinds:
            yield f" takes {name} no longer as argument {place + 1}"
    named = {name for name, kind, _ in new if kind in ("either", "name")}
    for name, kind, _ in old:
        if kind in ("either", "name") and name not in named and "**" not in kinds:
            yield f" takes no {name} any more"
    known = {name for name, _, need in old if need == "required"}
    yield from (f" needs {name} now" for name, _, need in new if need == "required" and name not in known)


def _python() -> Iterator[tuple[str, Parameters]]:
    for module in noria, noria.joblib:
        for name in module.__all__:
            value = getattr(module, name)
            yield f"{module.__name__}.{name}", _parameters(value)
            # What a class inherits from another library is no promise of Noria's.
            bases = [base for base in getattr(value, "__mro__", ()) if base.__module__.startswith("noria")]
            for member in {member for base in bases for member in vars(base) if not member.startswith("_")}:
                yield f"{module.__name__}.{name}.{member}", _parameters(getattr(value, member, None))


def _parameters(value: object) -> Parameters:
    if not callable(value):
        return None
    try:
        parameters = inspect.signature(value).parameters.values()
    except (TypeError, ValueError):
        return None
    kinds = {
        inspect.Parameter.POSITIONAL_ONLY: "position",
        inspect.Parameter.POSITIONAL_OR_KEYWORD: "either",
        inspect.Parameter.VAR_POSITIONAL: "*",
        inspect.Parameter.KEYWORD_ONLY: "name",
        inspect.Parameter.VAR_KEYWORD: "**",
    }
    return [
        [
            each.name,
            kinds[each.kind],
            "required" if each.default is each.empty and "*" not in kinds[each.kind] else "optional",
        ]
        for each in parameters
    ]


def _commands(command: Any, path: str) -> Iterator[tuple[str, dict[str, bool]]]:
    shown = [each for each in command.params if not getattr(each, "hidden", False)]
    yield path, {word: each.required for each in shown for word in (*each.opts, *each.secondary_opts)}
    for name, child in getattr(command, "commands", {}).items():
        if not child.hidden:
            yield from _commands(child, f"{path} {name}")


def written(found: Surface) -> str:
    """Write a surface as JSON, one name a line."""
    kinds = [
        f"{json.dumps(kind)}: {{\n"
        + ",\n".join(f"{json.dumps(name)}: {json.dumps(names[name])}" for name in sorted(names))
        + "\n}"
        for kind, names in found.items()
    ]
    return "{\n" + ",\n".join(kinds) + "\n}"


if __name__ == "__main__":
    print(written(surface()))
