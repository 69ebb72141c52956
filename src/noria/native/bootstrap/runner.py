"""Run one unit in the jail. `docs/internals/images.md` gives the sections of its payload."""

from __future__ import annotations

import importlib
import marshal
import os
import pickle
import random
import sys
import threading
import traceback
import warnings
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from itertools import chain
from pathlib import Path
from types import FunctionType
from typing import Any, Final

from noria.native.bootstrap import calls as grouping
from noria.native.bootstrap import (
    lookups,
    misses,
    printing,
    processes,
    rebuild,
    references,
    results,
    settings,
    torch_modes,
)
from noria.native.bootstrap.calls import call_isolated, chunk_failed
from noria.native.bootstrap.chunks import call_some
from noria.native.bootstrap.layers import Layers
from noria.native.bootstrap.loader_files import sent_files
from noria.native.bootstrap.loaders import surroundings
from noria.native.bootstrap.modules import MODULES, show_lines
from noria.native.bootstrap.references import (
    ARGUMENTS,
    FACTS,
    FOLDER,
    FUNCTION,
    GIVEN_ORDERS,
    INITIALIZER,
    KEPT,
    LINES,
    ORDERS,
    PACKAGE,
    PASSING,
    SETTINGS,
    SOURCES,
    ZONE,
    Facts,
    Sections,
    split,
)
from noria.native.bootstrap.repeat import StartingPoint
from noria.native.bootstrap.reuse import LoadHistory, ScriptValues, WorkerValues
from noria.native.bootstrap.script_changes import ScriptChanges
from noria.native.bootstrap.segments import open_pickles
from noria.native.bootstrap.zone import set_zone
from noria.work.carried import diagnostics_guest, generator_guest, set_guest

IMAGE: Final = Path(FOLDER, "image")
"""The running call's sections without its function and arguments, for the Python processes that it starts."""
NAMES: Final = Path(FOLDER, "names")
"""The top-level names of the user's modules."""
ARGV: Final = "argv"


class Runner:
    """Keeps the user's modules between the calls of one process."""

    def __init__(self, *, is_child: bool) -> None:
        self._is_child = is_child
        self._needs_name = not is_child
        self._layers = Layers()
        self._sources = b""
        self._lines = b""
        self._zone: list[bytes] = []
        self._saved: dict[int, list[bytes]] = {}
        self._own_settings: set[str] = set()
        """The settings that the initializer has changed."""
        self._repeat_misses: Callable[[], None] = lambda: None
        """Notes again what the initializer has missed, because each later call computes with that too."""
        self._units = 0
        self._loads = LoadHistory()
        self._changes = ScriptChanges()
        self._pool = 0
        self._returns_prints = False
        self._filters: tuple[Any, ...] = ()
        self._own_filters: list[Any] = []
        """The warning filters that the initializer has added, which come before the script's."""
        self._reports_draws = False
        self._is_spoilt = False
        """Whether the pool's globals show the effects of calls that will run again."""
        self._script_values: ScriptValues | None = None
        """None unless the passing layers are in use, or can serve another unit."""
        self._worker_values: WorkerValues | None = None

    def main(self, rest: bytes) -> tuple[bytes, bool]:
        """Return a unit's stdout, and whether its function has returned."""
        process = os.getpid()
        try:
            sections = split(rest)
            function, arguments, modes = self._open(sections)
            if "grad" in modes:
                value = self._call_without_gradients(sections, function, arguments, modes)
            else:
                value = self._call(function, arguments, modes)
            if os.getpid() != process:
                # A fork has returned from the function too, and must not write the result's appendix.
                return b"", True
            return printing.added_to(results.returned(value, self._program())), True
        except BaseException as error:
            return printing.added_to(results.raised(error, self._program())), False
        finally:
            has_changed = self._changes.end()
            self._is_spoilt = has_changed and bool(self._pool) and chunk_failed.is_set()
            chunk_failed.clear()
            self._compare_values()

    def _call(self, function: Any, arguments: Any, modes: dict[str, Any]) -> Any:
        calls, named, is_chunk = arguments
        _reseed()
        self._changes.begin(self._pool)
        if not self._pool:
            self._watch_values(function, calls)
            if loaders := self._layers.loaders(is_kept=True) + self._layers.loaders(is_kept=False):
                start = surroundings()
                for loader in loaders:
                    loader.note_start(start)
        output = printing.collecting() if self._returns_prints else printing.reporting()
        draws = _noting_draws() if self._reports_draws else nullcontext()
        with output, torch_modes.applied(modes), self._filtering(), draws:
            if _is_batch(function):
                calls = [(run, printing.in_turns(tasks), *rest) for run, tasks, *rest in calls]
            values = [function(*positional, **named) for positional in printing.in_turns(calls)]
        return values if is_chunk else values[0]

    @contextmanager
    def _filtering(self) -> Iterator[None]:
        """Apply the script's warning filters to the calls, and not to the imports that precede them."""
        if entries := diagnostics_guest.filters_from(self._filters):
            entries = [*self._own_filters, *entries]
            diagnostics_guest.add_filters(entries)
        try:
            yield
        finally:
            if entries:
                diagnostics_guest.remove_filters(entries)

    def _call_without_gradients(
        self, sections: Sections, function: Any, arguments: Any, modes: dict[str, Any]
    ) -> Any:
        """Act like `_call`. If the calls turn out to need gradients, undo them and run them with those."""
        start = StartingPoint()
        with torch_modes.failed_backward_passes() as failures:
            try:
                value = self._call(function, arguments, modes)
            except Exception as error:
                if not (failures or torch_modes.lacks_gradients(error)):
                    raise
                if obstacle := start.obstacle(error):
                    error.add_note(torch_modes.NOT_REPEATED.format(obstacle))
                    raise
            else:
                if not failures:
                    return value
                if obstacle := start.obstacle(None):
                    misses.note(misses.GRADIENTS, obstacle)
                    return value
        misses.note(misses.GRADIENTS, "")
        start.restore()
        chunk_failed.clear()
        self._script_values = None
        for loader in self._layers.loaders(is_kept=True):
            # What `inference_mode` has made can never be trained.
            if modes["inference"] and not loader.is_prepared:
                loader.reset()
        self._units -= 1
        function, arguments, _ = self._open(sections)
        return self._call(function, arguments, torch_modes.autocasting(modes))

    def load_image(self, sections: Sections) -> tuple[Facts, dict[str, Any]]:
        """Give this process the user's modules and the client's settings, and return the latter too."""
        facts = Facts(*marshal.loads(sections[FACTS][0]))
        if self._needs_name:
            self._needs_name = False
            processes.identify_worker(is_replicated=facts.is_replicated)
        if sections[SOURCES][0] != self._sources:
            self._sources = sections[SOURCES][0]
            if not MODULES.replace(pickle.loads(self._sources), writes_files=not self._is_child):
                self._layers.clear()
        MODULES.install(sections[PACKAGE], writes_files=not self._is_child)
        if sections[LINES][0] != self._lines:
            self._lines = sections[LINES][0]
            _show(marshal.loads(self._lines))
        # Pools can share an executor, and each starts from the script's own values.
        if facts.pool != self._pool or self._is_spoilt:
            self._pool = facts.pool
            self._layers.clear()
            self._script_values = self._worker_values = None
        missing = self._drop_outdated(sections, facts)
        if not self._layers.is_initialised or ARGV not in self._own_settings:
            sys.argv[:] = facts.argv
        settings.restore(self._own_settings if self._layers.is_initialised else ())
        MODULES.import_libraries()
        for data, is_kept in missing:
            self._load(data, is_kept=is_kept)
        if not self._layers.is_initialised:
            self._own_settings.clear()
        wanted: dict[str, Any] = self._value(sections, facts, SETTINGS) if sections[SETTINGS] else {}
        for name, value in wanted.items():
            if name not in self._own_settings and name != settings.TORCH_MODES:
                settings.write(name, value, facts.getters)
        return facts, wanted

    def _drop_outdated(self, sections: Sections, facts: Facts) -> list[tuple[bytes, bool]]:
        """Remove what this unit cannot use. Return the layers that it lacks, and whether each is kept."""
        sent_files.cache_clear()
        loaders = self._layers.loaders(is_kept=True) + self._layers.loaders(is_kept=False)
        if [loader for loader in loaders if loader.is_outdated()]:
            # One function's value may derive from another's.
            for loader in loaders:
                if not loader.is_prepared:
                    loader.reset()
        kinds = SOURCES, PACKAGE, KEPT, PASSING, SETTINGS
        is_same = all(sections[kind] == self._saved.get(kind) for kind in kinds)
        if self._script_values is not None and is_same and facts.argv == sys.argv:
            self._loads = LoadHistory()
            return []
        self._loads.add(is_same=is_same)
        self._script_values = None
        loaded = self._layers.keep(sections[KEPT], collects=facts.lists_subclasses, is_pool=bool(facts.pool))
        self._changes.note_dropped()
        if loaded < len(sections[KEPT]) or sections[KEPT] != self._saved.get(KEPT):
            self._worker_values = None
        kept = [(data, True) for data in sections[KEPT][loaded:]]
        return kept + [(data, False) for data in sections[PASSING]]

    def _watch_values(self, function: Any, calls: list[Any]) -> None:
        self._worker_values = self._worker_values or WorkerValues(self._layers)
        self._script_values = self._script_values or ScriptValues(self._layers, self._loads)
        if _is_batch(function):
            calls = calls[0][1]
        is_automatic = type(function) is partial and function.func is call_isolated
        self._script_values.begin(is_grouped=len(calls[0][0] if is_automatic else calls) > 1)
        self._script_values.count(0 if is_automatic else len(calls))
        grouping.may_continue = self._script_values.may_continue

    def _compare_values(self) -> None:
        grouping.may_continue = None
        for loader in self._layers.loaders(is_kept=True):
            if not loader.is_recorded:
                loader.files.note_present()
        if self._worker_values is not None:
            self._worker_values.report()
        if self._script_values is not None and not (self._script_values.end() and self._layers.may_stay):
            self._script_values = None

    def _open(self, sections: Sections) -> tuple[Any, Any, dict[str, Any]]:
        """Load the image, run the initializer if necessary, and return the function, calls and modes."""
        lookups.check_links()
        if sections[ZONE] != self._zone:
            self._zone = sections[ZONE]
            set_zone(self._zone)
            self._script_values = None
        facts, wanted = self.load_image(sections)
        self._returns_prints = facts.returns_prints
        loggers, self._filters = facts.diagnostics
        diagnostics_guest.print_records(loggers)
        self._reports_draws = facts.reports_draws
        for orders in sections[ORDERS]:
            set_guest.keep_orders(marshal.loads(orders))
        self._units += 1
        if 0 < facts.units_max <= self._units:
            _end_process_after_unit()
        self._save_for_children(sections)
        if facts.seeded:
            importlib.import_module(facts.seeded)
        if sections[INITIALIZER] and not self._layers.is_initialised:
            initializer, given = self._value(sections, facts, INITIALIZER)
            self._initialise(initializer, given, wanted, facts)
            self._repeat_misses = misses.repeater()
        elif sections[INITIALIZER]:
            self._repeat_misses()
        modes = wanted.get(settings.TORCH_MODES, {})
        return self._value(sections, facts, FUNCTION), self._value(sections, facts, ARGUMENTS), modes

    def _load(self, data: bytes, *, is_kept: bool) -> None:
        """Call `Layers.load`. If that fails, note the class or function at fault."""
        try:
            self._layers.load(data, is_kept=is_kept)
        except (ImportError, MemoryError):
            raise
        except Exception as error:
            if (name := _culprit(error)) is not None:
                misses.note(misses.BROKEN, name, f"{type(error).__name__}: {error}")
            raise

    def _value(self, sections: Sections, facts: Facts, kind: int) -> Any:
        code = self._layers.code
        references.code[:] = [code[number] for number in facts.numbers[kind]]
        try:
            unpickler = open_pickles(*sections[kind])
            # The earlier pickles put the value's long parts into the memo.
            for _ in sections[kind][:-1]:
                unpickler.load()
            orders = chain.from_iterable(map(marshal.loads, sections[GIVEN_ORDERS]))
            return set_guest.with_orders(unpickler.load(), orders)
        finally:
            references.code.clear()

    def _initialise(
        self, initializer: Callable[..., object], given: Any, wanted: dict[str, Any], facts: Facts
    ) -> None:
        argv = list(sys.argv)
        filters = {id(one): one for one in warnings.filters}
        try:
            with self._layers.initialising():
                initializer(*given)
        except BaseException as error:
            error.add_note("The executor's initializer raised this, so the call did not run.")
            raise
        self._own_filters = [one for one in warnings.filters if id(one) not in filters]
        self._worker_values = None
        for loader in self._layers.loaders(is_kept=True):
            loader.note_initializer()
        self._own_settings = {
            name
            for name in wanted.keys() - {settings.TORCH_MODES}
            if repr(settings.read(name, facts.getters)) != repr(wanted[name])
        }
        if sys.argv != argv:
            self._own_settings.add(ARGV)

    def _save_for_children(self, sections: Sections) -> None:
        image = {kind: sections[kind] for kind in (SOURCES, PACKAGE, LINES, KEPT, PASSING, FACTS, SETTINGS)}
        if image != self._saved:
            self._saved = image
            IMAGE.write_bytes(marshal.dumps(image))
            names = (*misses.own_modules, *MODULES.sources.installed)
            NAMES.write_text(" ".join({name.partition(".")[0] for name in names}))

    def _program(self) -> results.Program:
        return results.Program(self._layers.code, {*MODULES.sources.modules, *MODULES.sources.installed})


def saved_image() -> Sections:
    """Return the image of the call that has started this process."""
    return defaultdict(list, marshal.loads(IMAGE.read_bytes()))


@contextmanager
def _noting_draws() -> Iterator[None]:
    end = generator_guest.observe(misses.own_modules)
    try:
        yield
    finally:
        for variable, state in end():
            misses.note(misses.DREW, variable, state)


def _is_batch(function: Any) -> bool:
    """Return whether a function gets a batch of joblib's tasks as its second argument."""
    return type(function) is FunctionType and function.__code__.co_code == call_some.__code__.co_code


def _show(lines: dict[str, dict[int, str]]) -> None:
    """Give tracebacks the lines of the functions whose files did not travel whole."""
    for file, known in lines.items():
        show_lines(file, [known.get(number, "\n") for number in range(1, max(known) + 1)])


def _culprit(error: Exception) -> str | None:
    """Return the user's class or function that raised while a layer was loading; None if an import did."""
    name = ""
    for frame, _ in traceback.walk_tb(error.__traceback__):
        if frame.f_code.co_name == "<module>":
            return None
        if frame.f_code is rebuild.make_class.__code__:
            name = f"{frame.f_locals['body'].get('__module__')}.{frame.f_locals['name']}"
        elif frame.f_globals.get("__name__") in misses.own_modules:
            name = f"{frame.f_globals['__name__']}.{frame.f_code.co_qualname}"
    return name


def _end_process_after_unit() -> None:
    """Leave a thread running. The jail then ends this process, as it would a script."""
    threading.Thread(target=threading.main_thread().join, name="noria-last-unit").start()


def _reseed() -> None:
    """Start the global generators anew, whatever an earlier call has done to them."""
    random.seed()
    if numpy := sys.modules.get("numpy.random"):
        numpy.seed()
    if torch := sys.modules.get("torch"):
        # This also replaces a seed that waits for CUDA's start, and does not start CUDA.
        torch.cuda.manual_seed_all(torch.default_generator.seed())
