"""Build the image for a call's function and arguments, and change the plan until that succeeds."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Collection, Hashable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from types import CodeType
from typing import Any, Final

from noria.client.files.code_folders import SHOWN
from noria.client.maps.call_kinds import kind_of
from noria.functions.capture.analysis.bytecode import scan
from noria.functions.capture.origins import CannotTravel
from noria.functions.preludes.call_setup import NO_SETUP, CallSetup
from noria.native.bootstrap import torch_modes
from noria.native.bootstrap.references import KEPT, LINES, PASSING, VALUE_BYTES_MAX
from noria.native.dependencies import imports
from noria.native.image import libraries, package_files, stages
from noria.native.image.history import (
    HISTORY_LAYERS_MAX,
    POOL_LAYERS_MAX,
    History,
    kept_variables,
    layers_for,
)
from noria.native.image.layer import LayerPickler, Stage
from noria.native.image.long_globals import long_globals
from noria.native.image.notices import ImageWarnings
from noria.native.image.origins import SCRIPT, ModuleTransferPolicy, is_compiled, module_of
from noria.native.image.package_files import DataFiles
from noria.native.image.plan import ImageContents, ImagePlan, ModuleVariable, Uncopyable, can_run_again
from noria.native.image.seeds import seed_warnings
from noria.native.image.sink import LARGE_BYTES, PickleChunk, PickleTooLarge, pieces_of, section
from noria.native.image.snapshot import ImageStateSnapshot
from noria.native.image.sources import ImageDependencies, needs_of, sections_of
from noria.native.image.statements import RepeatedStatement, statements_of
from noria.native.image.walk import LOCATIONS, ReferenceWalker
from noria.native.pickling import PAYLOAD_BYTES_MAX, Parcel, too_large
from noria.primitives.marshalling import stable_marshal

MODULES_AGAIN_MAX: Final = 6
"""If more modules of a package cannot be copied, the jail imports the whole package. Each such module would
cost a further attempt at the image."""
RECENT_MAX: Final = 32
FILE_FINDERS: Final = frozenset({"__spec__", "co_filename", "getfile", "getsourcefile", "getabsfile"})
"""The names with which code gets the path of any module's file."""


@dataclass(frozen=True, slots=True)
class ModuleImage:
    """A finished copy of the user's modules as they were at one moment, ready to join a call's payload.

    Attributes
    ----------
    top
        The highest layer.
    kept, passing
        The sections of the layers, in chunks.
    head
        The sections before the layers, in pieces.
    sourced
        The modules whose source is sent too.
    settings
        The libraries' settings, and `carried` their pickle.
    """

    plan: ImagePlan
    reach: ImageContents
    top: LayerPickler
    needs: ImageDependencies
    data: DataFiles
    statements: list[RepeatedStatement]
    kept: list[PickleChunk]
    passing: list[PickleChunk]
    head: tuple[bytes, ...]
    sourced: tuple[str, ...]
    argv: list[str]
    settings: dict[str, Any]
    carried: Parcel | None

    @property
    def pieces(self) -> tuple[PickleChunk, ...]:
        """All its sections, divided as fingerprints hash them."""
        layers = [piece for chunks in (self.kept, self.passing) for piece in pieces_of(chunks) if piece]
        return *self.head, *layers

    @property
    def size(self) -> int:
        """The bytes of all its sections."""
        return sum(map(len, (*self.head, *self.kept, *self.passing)))

    def code_for(self, *parcels: Parcel) -> list[object]:
        """Return the functions and classes that a call with these values may run."""
        own = [one for one in self.reach.code if id(one) not in self.reach.inherited]
        return own + [root for parcel in parcels for root in parcel.roots]

    def holds(self, parcel: Parcel) -> bool:
        """Return whether the image has all that a value refers to."""
        reach = self.reach
        notes = parcel.notes
        if notes.pickles or not notes.imports <= reach.imports or not notes.loggers <= reach.notes.loggers:
            return False
        if not all(id(root) in reach.numbers for root in parcel.roots):
            return False
        return stages.computed_names([parcel], reach, self.plan, with_code=False) <= self.plan.computed


@dataclass(frozen=True, slots=True)
class _CachedImage:
    """An earlier image, with the snapshot that tells whether the program's state still equals it."""

    image: ModuleImage
    snapshot: ImageStateSnapshot
    variables: frozenset[ModuleVariable]
    history: History


class _LayerStack:
    """The layers of an image that is being built, and the bytes that the payload has left for more."""

    def __init__(
        self, plan: ImagePlan, what: str, reach: ImageContents, top: LayerPickler | None, room: int
    ) -> None:
        self.reach = reach
        self.top = top
        self._room = room
        self._plan = plan
        self._what = what
        self._sizes: Counter[Hashable] = Counter()

    def add(self, kind: int, parts: Sequence[Stage], first: Sequence[object] = ()) -> list[PickleChunk]:
        """Pickle a layer, and return its section."""
        self.top = LayerPickler(
            parts, self._what, self._plan, self.reach, self.top, self._room, self._sizes, first
        )
        self._room -= self.top.sink.size
        return self.top.sink.section(kind)


class ImageBuilder:
    """Builds the images of one executor's calls, and reuses those that are unchanged. Any thread may call it.

    Raises
    ------
    CannotTravel, ArchiveTooLarge
        If the initializer or its arguments cannot be sent.
    """

    def __init__(
        self, origins: ModuleTransferPolicy, setup: CallSetup = NO_SETUP, *, is_seeded: bool = False
    ) -> None:
        self.origins = origins
        self.setup = setup
        self.notices = ImageWarnings(dict(setup.env), setup.allowed)
        self.initializer: Parcel | None = None
        if setup.initializer is not None:
            self.initializer = Parcel((setup.initializer, setup.initargs), "the initializer", origins)
        self._replaced = _assigned_by(setup.initializer)
        self._is_seeded = is_seeded
        self.pool = 0
        """The number of the pool for which a jail keeps the script's globals; 0 for none."""
        self.is_resumed = False
        """Whether the executor has ``resume``. Calls then record the orders of their sets, and no image holds
        variables that only earlier images needed."""
        self._history: History = ()
        """The kept layers of the last image. The next one repeats them, because equal layers stay loaded in a
        jail."""
        self._recent: dict[Hashable, _CachedImage | None] = {}
        """The latest images by their roots; None if the roots have come only once."""

    def build(self, parcels: Sequence[Parcel], modes: dict[str, Any] | None = None) -> ModuleImage:
        """Copy what these values refer to, as it is now. `modes` replaces this thread's modes of PyTorch.

        Raises
        ------
        CannotTravel, ArchiveTooLarge
            If no plan works.
        """
        key = tuple(id(root) for parcel in parcels for root in parcel.roots)
        key += tuple(hash(frozenset(parcel.notes.imports)) for parcel in parcels)
        modes = torch_modes.current() if modes is None else modes
        recent = self._recent.get(key)
        if recent and recent.image.plan.modes == modes and (image := self._reused(recent, parcels)):
            return image
        plan = ImagePlan(self.origins, replaced=self._replaced, packages=set(self.origins.packages.modules))
        plan.modes = modes
        plan.env = dict(self.setup.env).keys()
        plan.code_folders = self.origins.withheld
        while True:
            try:
                if built := self._attempt(plan, parcels):
                    self._remember(key, *built)
                    return built[0]
            except (Uncopyable, PickleTooLarge) as problem:
                # The problem may lie in a variable that only earlier calls needed. The plan changes only if
                # it remains without those.
                if self._history:
                    self._history = ()
                else:
                    _amend(plan, problem, parcels[0].what)

    def forget(self) -> None:
        """Let the next images hold nothing of earlier ones, because a jail could not load one."""
        self._history = ()
        self._recent = {}

    def extend(self, image: ModuleImage, parcels: Sequence[Parcel], parcel: Parcel) -> ModuleImage:
        """Add what a later value refers to. `image` is that of `parcels`, and keeps its earlier state."""
        try:
            extended = self._extended(image, parcel)
        except CannotTravel:
            if self._is_current(image, parcels):
                return self.build([*parcels, parcel], image.plan.modes)
            raise
        left_out = extended.plan.left_out.keys() - image.plan.left_out.keys()
        has_holes = any(one.module in image.reach.copies - {SCRIPT} for one in left_out)
        files = package_files.data_files(extended.plan, extended.reach).files
        lacks_more = files.keys() - image.data.files.keys() or _lacks_folders(extended.plan, extended.reach)
        # Only a new image can treat a module in another way. It is allowed only if the program's state is
        # unchanged, because all calls of a map must see the same state.
        if (has_holes or lacks_more) and self._is_current(image, parcels):
            return self.build([*parcels, parcel], image.plan.modes)
        return extended

    def _is_current(self, image: ModuleImage, parcels: Sequence[Parcel]) -> bool:
        """Return whether a new image of these values would have the same layers."""
        now = self.build(parcels)
        return (now.kept, now.passing) == (image.kept, image.passing)

    def _extended(self, image: ModuleImage, parcel: Parcel) -> ModuleImage:
        """Return an image with further passing layers for a later value. The lower ones do not change."""
        plan = replace(image.plan, again=dict(image.plan.again), left_out=dict(image.plan.left_out))
        plan.computed = plan.computed | stages.computed_names([parcel], image.reach, plan, with_code=False)
        while True:
            stack = _LayerStack(plan, parcel.what, image.reach.fork(), image.top, _room(plan, image.size))
            try:
                passing = [*image.passing]
                passing += stack.add(PASSING, [partial(stages.roots, [parcel]), *stages.imports_again(plan)])
                needs = needs_of(plan, stack.reach)
                settings = libraries.settings_of(plan, stack.reach) | image.settings
                known = {(one.module, one.line) for one in image.statements}
                statements = statements_of(plan, stack.reach, needs.imported)
                new = [one for one in statements if (one.module, one.line) not in known]
                carried = self._carried(settings)
                last: list[Stage] = [
                    *stages.repeating(new),
                    partial(stages.roots, [carried] if carried else []),
                ]
                passing += stack.add(PASSING, [*last, ReferenceWalker.mark_the_rest])
                extended = self._image(
                    plan, stack, needs, image.data, statements, image.kept, passing, settings, carried
                )
                return replace(extended, argv=image.argv) if len(image.argv) > 1 else extended
            except (Uncopyable, PickleTooLarge) as problem:
                # The jail has a copy of these modules already.
                _amend(plan, problem, parcel.what, image.reach.copies)

    def _attempt(
        self, plan: ImagePlan, parcels: Sequence[Parcel]
    ) -> tuple[ModuleImage, frozenset[ModuleVariable], History] | None:
        """Build an image, or return None after a change of the plan.

        The first pass finds what the values need. If that is only the script's, its pickle is the image.
        """
        first = [self.initializer] if self.initializer else []
        everything = [*first, *parcels]
        room = _room(plan, sum(parcel.sink.size for parcel in everything))
        plan.folders = ()
        stack = _LayerStack(plan, parcels[0].what, ImageContents(), None, room)
        passing = stack.add(PASSING, [partial(stages.roots, everything), ReferenceWalker.mark_the_rest])
        assert stack.top is not None
        found = stack.reach
        needs = needs_of(plan, found)
        computed = stages.computed_names([*everything, stack.top], found, plan, with_code=True)
        # Each attempt may meet other temporary arrays, so only the first counts.
        viewed = plan.viewed or found.arrays & found.viewed
        # The pass has found modules or arrays that the plan must include from the start, so it is repeated.
        if not (computed <= plan.computed and needs.own <= plan.packages and viewed <= plan.viewed):
            plan.viewed |= viewed
            plan.computed |= computed
            plan.packages |= needs.own
            return None
        data = package_files.data_files(plan, found)
        plan.folders = data.folders
        if _lacks_folders(plan, found):
            plan.code_folders = SHOWN
            self.origins.shows_folders = True
            self._recent = {}
            return None
        statements = statements_of(plan, found, needs.imported)
        settings = libraries.settings_of(plan, found)
        carried = self._carried(settings)
        variables = kept_variables(found, is_pool=bool(self.pool))
        history = self._layers_for(variables)
        kept: list[PickleChunk] = []
        long = long_globals(plan, found, passing, history, is_resumed=self.is_resumed)
        # Some of this can stay loaded in a jail, or must be in place before the rest. So a second pass
        # divides it into layers.
        if (
            first
            or long[-1]
            or history
            or statements
            or plan.again
            or any(map(is_compiled, found.running))
            or plan.folders
            or (carried and carried.roots)
        ):
            layers: list[list[Stage]] = [[partial(stages.roots, first)]] if first else []
            script: list[Stage] = [stages.script] if self.pool else []
            layers += [[*script, partial(stages.variables, layer)] for layer in history]
            changing = [one for one in statements if not one.makes_folder]
            layers += [stages.repeating(changing)] if changing else []
            if prologue := stages.imports_again(plan, found):
                layers[:1] = [[*prologue, *(layers[0] if layers else ())]]
            # The first pickle may be large.
            passing.clear()
            stack.top.sink.chunks.clear()
            stack = _LayerStack(plan, parcels[0].what, ImageContents(), None, room)
            held = dict(enumerate(long[:-1], len(first)))
            for number, layer in enumerate(layers):
                kept += stack.add(KEPT, layer, held.get(number, ()))
            if not (first or self.pool) and any(one.module == SCRIPT for one in stack.reach.variables):
                # A kept layer has reached variables of the script. Other functions must get these afresh, so
                # they do not inherit the layers.
                self._history = history = ()
            last = [*parcels, carried] if carried else parcels
            folders = stages.repeating([one for one in statements if one.makes_folder])
            passing = stack.add(
                PASSING, [partial(stages.roots, last), *folders, ReferenceWalker.mark_the_rest], long[-1]
            )
            stack.reach.inherited = stack.reach.numbers.keys() - found.numbers.keys()
            if stack.reach.imports != found.imports or stack.reach.held != found.held:
                needs = needs_of(plan, stack.reach)
        image = self._image(plan, stack, needs, data, statements, kept, passing, settings, carried)
        return image, variables, history

    def _image(
        self,
        plan: ImagePlan,
        stack: _LayerStack,
        needs: ImageDependencies,
        data: DataFiles,
        statements: list[RepeatedStatement],
        kept: list[PickleChunk],
        passing: list[PickleChunk],
        settings: dict[str, Any],
        carried: Parcel | None,
    ) -> ModuleImage:
        """Join the layers and sources to an image, and warn of what is not sent."""
        reach = stack.reach
        assert stack.top is not None
        sources, sourced = sections_of(needs, plan, reach, data)
        whole = {plan.code_folders.hide(text.source.file) for text in needs.imported.texts.values()}
        lines = {file: numbered for file, numbered in reach.lines.items() if file not in whole}
        head = tuple(filter(None, pieces_of([*sources, *section(LINES, stable_marshal(lines))])))
        argv = _arguments(plan, reach)
        image = ModuleImage(
            plan,
            reach,
            stack.top,
            needs,
            data,
            statements,
            kept,
            passing,
            head,
            sourced,
            argv,
            settings,
            carried,
        )
        self._warn_of_libraries(image)
        self.notices.warn_of_plan(plan, reach, statements)
        return image

    def _warn_of_libraries(self, image: ModuleImage) -> None:
        parts = image.plan, image.reach, image.needs.imported, image.settings, image.statements
        left = libraries.UnsentChangeFinder(*parts)
        for message in list(left.warnings(self.setup.initializer, is_seeded=self._is_seeded)):
            self.notices.warn(message)
        if self.initializer and not self._is_seeded:
            for message in seed_warnings(self.setup.initializer, self.setup.initargs, image.reach.libraries):
                self.notices.warn(message)

    def _carried(self, settings: dict[str, Any]) -> Parcel | None:
        return Parcel(settings, "a library's setting", self.origins) if settings else None

    def _layers_for(self, variables: frozenset[ModuleVariable]) -> History:
        return layers_for(variables, () if self.is_resumed else self._history, is_pool=bool(self.pool))

    def _remember(
        self, key: Hashable, image: ModuleImage, variables: frozenset[ModuleVariable], history: History
    ) -> None:
        """Keep an image's layers for the next one, and the image itself if it may be needed again."""
        plan = image.plan
        reach = image.reach
        is_small = sum(map(len, (*image.kept, *image.passing))) < LARGE_BYTES
        if history:
            layers_max = POOL_LAYERS_MAX if self.pool else HISTORY_LAYERS_MAX
            is_cheap = is_small and len(history) < layers_max and not plan.left_out
            self._history = history if is_cheap else ()
        recent = None
        # A snapshot cannot see a change in data files, in holes, or in modules that are sent whole.
        is_simple = not (
            plan.folders or plan.packages or plan.left_out or reach.searched or SCRIPT in reach.whole
        )
        # Only roots that come for the second time get a snapshot.
        if key in self._recent and is_small and is_simple:
            texts = (image.needs.imported.texts | reach.running).items()
            files = [text.source.file for name, text in texts if name not in sys.modules and text.changed_ns]
            with suppress(Exception):
                recent = _CachedImage(
                    image, ImageStateSnapshot(plan, reach, files, image.settings), variables, history
                )
        if len(self._recent) >= RECENT_MAX and key not in self._recent:
            self._recent = {}
        self._recent[key] = recent

    def _reused(self, recent: _CachedImage, parcels: Sequence[Parcel]) -> ModuleImage | None:
        """Return an earlier image if a new one would be equal."""
        image = recent.image
        if not all(map(image.holds, parcels)):
            return None
        if recent.history is not self._history and self._layers_for(recent.variables) != recent.history:
            return None
        if not recent.snapshot.is_current(libraries.settings_of(image.plan, image.reach)):
            return None
        if _arguments(image.plan, image.reach) != image.argv:
            return None
        try:
            self._warn_of_libraries(image)
        except Uncopyable:
            return None
        self._history = recent.history or self._history
        return image


def _room(plan: ImagePlan, taken_bytes: int) -> int:
    """Return the bytes that further layers may have. Values beyond a payload's size take none of it."""
    if plan.is_large:
        return VALUE_BYTES_MAX - taken_bytes
    return PAYLOAD_BYTES_MAX - taken_bytes if taken_bytes < PAYLOAD_BYTES_MAX else PAYLOAD_BYTES_MAX


def _is_needed(owner: Hashable, plan: ImagePlan) -> bool:
    """Return whether an image's largest part must be copied, although it exceeds a payload."""
    if not isinstance(owner, ModuleVariable) or owner in plan.left_out:
        return True
    if owner.is_cache or owner in plan.replaced:
        return False
    return plan.origins.copies_large_variables or not (owner in plan.direct or can_run_again(owner, plan))


def _lacks_folders(plan: ImagePlan, reach: ImageContents) -> bool:
    """Whether code reads a file's path that has lost its folders' names, and so might compute another result.

    A package that brings its data does not count, because it has another folder in the jail anyway.
    """
    if plan.code_folders is SHOWN:
        return False
    if not FILE_FINDERS.isdisjoint(reach.names) or not LOCATIONS.isdisjoint(reach.texts):
        return True
    folders = (map(str, imports.folders_of(package)) for package in reach.readers)
    return any(set(plan.folders).isdisjoint(own) for own in folders)


def _arguments(plan: ImagePlan, reach: ImageContents) -> list[str]:
    """Return a call's ``sys.argv``. Unless code reads it, the script's name loses its folders too."""
    argv = libraries.arguments_of(reach)
    return list(map(plan.code_folders.hide, argv)) if libraries.PARSERS.isdisjoint(reach.names) else argv


def _assigned_by(initializer: Any) -> set[ModuleVariable]:
    """Return the globals that an initializer assigns."""
    code = None if initializer is None else kind_of(initializer)
    if type(code) is not CodeType:
        return set()
    return {ModuleVariable(module_of(initializer), name) for name in scan(code, "").stored}


def _amend(
    plan: ImagePlan, problem: Uncopyable | PickleTooLarge, what: str, copied: Collection[str] = ()
) -> None:
    """Change the plan so that it avoids a problem, or raise the error for the user."""
    if isinstance(problem, Uncopyable):
        variable = problem.variable
        reason = problem.reason
    else:
        largest, size = problem.sizes.most_common(1)[0]
        # The first remedy for size is to stop sending the variables that code does not name.
        if plan.sends_whole and not (isinstance(largest, ModuleVariable) and largest.is_cache):
            plan.sends_whole = False
            return
        if not plan.is_large and _is_needed(largest, plan):
            plan.is_large = True
            return
        if not isinstance(largest, ModuleVariable) or largest in plan.left_out:
            raise too_large(what, size) from None
        variable = largest
        reason = f"it has at least {size:,} bytes"
        can_stay = variable.is_cache or variable in plan.replaced or variable in plan.direct
        if not can_stay and not can_run_again(variable, plan):
            raise too_large(f"{variable}, which {what} uses,", size) from None
    # Copying its objects' attributes has failed, so their classes' own pickles get a try.
    if variable in plan.direct:
        plan.direct.remove(variable)
        plan.by_protocol.add(variable)
        return
    # Leaving it out has not helped, and no other remedy remains.
    if variable in plan.left_out:
        raise CannotTravel(str(variable), reason, "create that object inside the function", "") from None
    plan.left_out[variable] = reason
    if not variable.is_cache and variable.module not in copied and can_run_again(variable, plan):
        plan.again.setdefault(variable.module, f"{variable} cannot be copied ({reason})")
        package = variable.module.partition(".")[0]
        modules = [module for module in plan.again if module.partition(".")[0] == package]
        if not copied and (variable.name == "*" or len(modules) > MODULES_AGAIN_MAX):
            plan.libraries[package] = plan.again[modules[0]]
            for module in modules:
                del plan.again[module]
