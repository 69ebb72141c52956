"""Carry the settings of libraries into the jail, or say which changes stay behind."""

from __future__ import annotations

import logging
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from noria.native.bootstrap import settings
from noria.native.client import imports
from noria.native.client.image.origins import Way
from noria.native.client.image.plan import Plan, Reach, Uncopyable, Variable
from noria.native.client.image.statements import Statement, top_level_calls
from noria.native.client.pickling import Parcel
from noria.work.capture.library_changes import (
    ASSIGNMENT,
    HARMLESS,
    REMEDY,
    Change,
    has_run,
    library_changes,
    written_changes,
)
from noria.work.capture.state.own_packages import SECRET

PARSERS: Final = frozenset({"argv", "parse_args", "parse_known_args", "parse_intermixed_args", "docopt"})
THE_JAILS_OWN: Final = re.compile(r"sys\.(argv|path|modules|std\w+|\w+hook)|os\.environ")
CONFIGURATIONS: Final = {settings.RESOLVERS: "omegaconf", settings.HYDRA: "hydra.core.hydra_config"}
"""Settings that the libraries make themselves, each with the module that holds it."""
BLOCKS: Final = {
    "numpy.errstate": "numpy.seterr",
    "numpy.printoptions": "numpy.set_printoptions",
    "sklearn.config_context": "sklearn.set_config",
}
"""The context managers that change a setting for a while."""
LAST_RESORT_LEVEL: Final = settings.ATTRIBUTE + "logging:lastResort.level"
"""Handlers do not travel, and without one Python prints only the messages from this level up."""
DRAWS: Final = re.compile(r"rand|shuffle|sample|choice|normal|uniform|permutation")
SEED_REMEDY: Final = "each call draws its own numbers, so pass seed= to the executor, or seed in the function"


def arguments_of(reach: Reach) -> list[str]:
    """Return a call's ``sys.argv``. The arguments may be secret, so they travel only if code reads them."""
    is_read = not PARSERS.isdisjoint(reach.names)
    return [str(word) for word in (sys.argv if is_read else sys.argv[:1])]


def settings_of(plan: Plan, reach: Reach) -> dict[str, Any]:
    """Return the settings of the libraries that a call uses. See `noria.native.bootstrap.settings`."""
    names = []
    if "decimal" in reach.libraries:
        names.append(settings.DECIMAL)
    loggers = sorted(_loggers(plan, reach)) if "logging" in reach.libraries else []
    if loggers:
        names += [settings.DISABLED, *(settings.LOGGER + name for name in loggers)]
    found = {name: settings.read(name) for name in names}
    if any(map(_shows_details, loggers)):
        found[LAST_RESORT_LEVEL] = logging.NOTSET
    changes = written_changes(reach.libraries | {"builtins", "sys"})
    optional = [_setting_of(change) for change in changes if _is_wanted(change, reach)]
    optional += [settings.ATTRIBUTE + name for name in sorted(reach.patches)]
    if not reach.libraries.isdisjoint(("omegaconf", "hydra")):
        optional += [name for name, module in CONFIGURATIONS.items() if module in sys.modules]
    for name in filter(None, dict.fromkeys(optional)):
        with suppress(Exception):
            value = settings.read(name)
            Parcel(value, name, plan.origins)
            if not (isinstance(value, str | bytes) and SECRET.search(name.rpartition(":")[2])):
                found[name] = value
    return found


def _setting_of(change: Change) -> str:
    """Return the name of the setting that a statement changes; nothing if it cannot be read."""
    if (name := BLOCKS.get(change.name, change.name)) in settings.PAIRS:
        return name
    if change.name.startswith("omegaconf.") and change.path[-1].endswith("resolver"):
        return settings.RESOLVERS
    if change.statement.kind != ASSIGNMENT or THE_JAILS_OWN.fullmatch(change.name):
        return ""
    return f"{settings.ATTRIBUTE}{change.module.__name__}:{'.'.join(change.path)}"


def _is_wanted(change: Change, reach: Reach) -> bool:
    is_named = change.path[-1] in reach.names or change.path[-1] in reach.texts
    if change.name in settings.PAIRS or change.name in BLOCKS:
        return True
    if HARMLESS.fullmatch(change.name) or change.module.__name__ == "builtins":
        return is_named
    return is_named or has_run(change)


def _loggers(plan: Plan, reach: Reach) -> set[str]:
    """Return the loggers whose levels the user's code may feel."""
    named = reach.notes.loggers | reach.texts
    above = {name.rsplit(".", depth)[0] for name in named for depth in range(name.count(".") + 1)}
    found = {"root"}
    for name, logger in logging.root.manager.loggerDict.copy().items():
        if isinstance(logger, logging.Logger):
            top = name.partition(".")[0]
            # A library may want to create its own loggers, with a class of its own.
            is_librarys = top in sys.modules and plan.way(top) in (Way.LIBRARY, Way.NORIA)
            if name in above or (logger.level and not is_librarys):
                found.add(name)
    return found


def _shows_details(name: str) -> bool:
    """Return whether a logger hands messages below ``WARNING`` to a handler."""
    logger = logging.getLogger(name)
    return logger.getEffectiveLevel() < logging.WARNING and logger.hasHandlers()


def left_behind(
    plan: Plan,
    reach: Reach,
    imported: imports.Closure,
    carried: dict[str, Any],
    statements: list[Statement],
    *,
    is_seeded: bool,
) -> Iterator[str]:
    """Yield a warning for each change to a library that the call will not see.

    Raises
    ------
    Uncopyable
        If a module that the call imports makes the change in a function. Only a new import repeats that.
    """
    for change in library_changes(reach.libraries, reach.names):
        home = change.home.__name__
        line = change.statement.line
        if _setting_of(change) in carried or change.name.startswith("decimal."):
            continue
        if any(one.module == home and one.line <= line <= one.last_line for one in statements):
            continue
        if "register" in change.path[-1] and home not in reach.copies:
            # It concerns the classes of a module that the call does not use.
            continue
        if "seed" in change.path[-1]:
            is_seeding = is_seeded or any("seed" in name for name in reach.names)
            if not is_seeding and any(map(DRAWS.match, reach.names)):
                yield change.message(SEED_REMEDY)
        elif home not in reach.running:
            if caller := _caller(change, imported):
                if plan.way(caller) is Way.COPY:
                    reason = f"its top level calls this function, which changes {change.module.__name__}"
                    raise Uncopyable(Variable(caller, change.statement.function), reason)
            else:
                yield change.message()
    for name in sorted(reach.patches):
        if settings.ATTRIBUTE + name not in carried:
            yield f"{name.replace(':', '.')} is patched only in this process, and not in a call: {REMEDY}"
    for module in dict.fromkeys(one.module for one in statements if not one.makes_folder):
        if imports.may_be_edited(module):
            yield (
                f"the top level of {module} changes a library, and its file may have been edited since its "
                "import. A call repeats these statements as the file has them: reload the module"
            )


def _caller(change: Change, imported: imports.Closure) -> str:
    """Return the imported module whose top level calls the function that makes a change."""
    for name, text in imported.texts.items() if change.statement.function else ():
        if name in sys.modules and change.statement.function in top_level_calls(text):
            return name
    return ""
