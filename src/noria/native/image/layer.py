"""Pickle one layer of an image, in an order in which the jail can rebuild it."""

from __future__ import annotations

import importlib
import marshal
import operator
import pickle
import sys
import types
from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from functools import partial
from types import (
    CellType,
    CodeType,
    ModuleType,
)
from typing import Any, Final, TypeAlias

from noria.client.files.code_folders import CodeFolders
from noria.functions.capture.large.stored import ValueNotStored
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.pickled import Pickled
from noria.functions.capture.schedulers import starts_calls
from noria.native.bootstrap import copies, misses, rebuild, references
from noria.native.bootstrap.torch_state import with_gradient
from noria.native.image import instances, reducers
from noria.native.image.code import is_by_value, reduce_code
from noria.native.image.instances import is_python_class
from noria.native.image.origins import SCRIPT, TransferMode, is_global, module_of, namespace
from noria.native.image.plan import (
    DeferredReduction,
    ImageContents,
    ImagePlan,
    ModuleVariable,
    RebuildStep,
    Uncopyable,
    can_run_again,
)
from noria.native.image.reducers import Reduced
from noria.native.image.sink import PickleSink, PickleTooLarge
from noria.native.image.walk import OwnedStep, ReferenceWalker
from noria.native.packed_bootstrap import in_file
from noria.native.pickling import CODE, reason_of, remedy_for
from noria.primitives.marshalling import stable_marshal

Stage: TypeAlias = Callable[[ReferenceWalker], object]
"""Queues some steps. They are complete in the jail before those of the next stage begin."""

HELPERS: Final = frozenset(
    id(one)
    for one in (
        *vars(rebuild).values(),
        *vars(copies).values(),
        operator.getitem,
        marshal.loads,
        list,
        importlib.import_module,
    )
    if callable(one) and is_global(one)
)
"""The ids of what the steps call. Every jail finds these by name."""
NOT_IN_A_CALL: Final = "a call cannot use Noria itself"


class _OwnerSwitch:
    """A queued step, wrapped so that the pickler notes its owner before it pickles the step.

    Errors and sizes can then be traced to a variable.
    """

    __slots__ = ("put",)

    def __init__(self, put: OwnedStep) -> None:
        self.put = put


class LayerPickler(pickle.Pickler):
    """Pickles one layer of an image, as a sequence of steps that rebuild the user's modules in the jail.

    It continues the memo of the layer `below`, so an object keeps its identity across layers. The walk goes
    on while it pickles: each function that it meets queues further steps. The plain values in `first` precede
    the steps, each in a pickle of its own.

    Raises
    ------
    Uncopyable, TooLarge
        If the image needs another plan.
    CannotTravel
        If no plan can help. Messages call the values without an owner `what`.
    """

    def __init__(
        self,
        stages: Sequence[Stage],
        what: str,
        plan: ImagePlan,
        reach: ImageContents,
        below: LayerPickler | None,
        room: int,
        sizes: Counter[Hashable],
        first: Sequence[object] = (),
    ) -> None:
        self.sink = PickleSink(room, sizes)
        if plan.folders:
            # ``__file__`` has lost its folders' names already, and the paths in variables have not.
            folders = (*plan.folders, *map(plan.code_folders.hide, plan.folders))
            self.persistent_id = partial(_moved, folders, plan.code_folders)  # type: ignore[method-assign]
        super().__init__(self.sink, 5)
        if below is not None:
            self.memo = below.memo
        self._plan = plan
        self._reach = reach
        self._walk = ReferenceWalker(plan, reach)
        self._is_draining = False
        """Whether the steps that complete code are being pickled."""
        self._open_attributes = 0
        """The number of attributes that are partly pickled. Variables wait until there is none."""
        self._ready: set[int] = set()
        """The ids of the classes and functions that are complete enough to load objects."""
        self._traits: dict[int, instances.ClassTraits | None] = {}
        """By the id of each class that has an instance here; None unless the class is copied."""
        self._known_code = len(reach.code)
        parts = [DeferredReduction(partial(self._begin, stage)) for stage in stages]
        try:
            for value in first:
                start = len(self.sink.chunks)
                self.dump((value,))
                self.sink.store_from(start)
            # The jail evaluates the stages in order, and keeps only the last item: the list of the layer's
            # code.
            self.dump(RebuildStep(operator.getitem, (*parts, DeferredReduction(self._end)), -1))
        except (CannotTravel, MemoryError, PickleTooLarge, Uncopyable, ValueNotStored):
            raise
        except Exception as error:
            if self._walk.owner is not None:
                raise Uncopyable(self._walk.owner, reason_of(error)) from None
            remedy = remedy_for(reason_of(error), "create that object inside the function")
            raise CannotTravel(what, reason_of(error), remedy, "") from error

    # ------------------------------------------------------------ the order of steps

    def _begin(self, stage: Stage) -> Reduced:
        self._own(None)
        stage(self._walk)
        return self._drain(None)

    def _end(self) -> Reduced:
        """Send the subclasses that code asks for, and then give the layer's new code."""
        if "__subclasses__" in self._reach.names:
            found: list[type] = []
            for kind in self._reach.classes:
                found += type.__subclasses__(kind)
            if missing := [one for one in found if id(one) not in self._reach.numbers]:
                for one in missing:
                    self._reach.number(one)
                return operator.getitem, (
                    (*missing, DeferredReduction(self._catch_up), DeferredReduction(self._end)),
                    -1,
                )
        for root in self._walk.roots:
            self._reach.number(root)
        return list, (tuple(self._reach.code[self._known_code :]),)

    def _drain(self, outer: ModuleVariable | None) -> Reduced:
        """Pickle all waiting code, then its attributes, then variables, and go back to `outer`."""
        walk = self._walk
        again = DeferredReduction(partial(self._drain, outer))
        walk.follow_notes()
        if walk.code_steps:
            steps = walk.code_steps
            walk.code_steps = []
            self._is_draining = True
            return rebuild.nothing, (*map(_OwnerSwitch, steps), again)
        self._is_draining = False
        if walk.attribute_steps:
            # An object in one attribute may need the others, so they stay in the queue until their turn.
            return rebuild.nothing, (
                *(DeferredReduction(self._next_attribute) for _ in walk.attribute_steps),
                again,
            )
        if walk.data_steps and not self._open_attributes:
            steps = _in_order_of_creation(walk.data_steps)
            walk.data_steps = []
            return rebuild.nothing, (*map(_OwnerSwitch, steps), again)
        self._own(outer)
        return rebuild.nothing, ()

    def _next_attribute(self) -> Reduced:
        if not self._walk.attribute_steps:
            return rebuild.nothing, ()
        self._open_attributes += 1
        return rebuild.nothing, (
            _OwnerSwitch(self._walk.attribute_steps.popleft()),
            DeferredReduction(self._close_attribute),
        )

    def _close_attribute(self) -> Reduced:
        self._open_attributes -= 1
        return rebuild.nothing, ()

    def _own(self, owner: ModuleVariable | None) -> None:
        self._walk.owner = owner
        self.sink.owner = owner

    def _catch_up(self) -> Reduced:
        """Pickle the waiting steps now, because the jail runs the user's code to load the next object.

        Otherwise they wait for the end of the current data, since they may lead back to incomplete objects.
        """
        if self._is_draining:
            return rebuild.nothing, ()
        return self._drain(self._walk.owner)

    # ------------------------------------------------------------ kinds of objects

    def reducer_override(self, value: Any) -> Any:
        """Choose how an object is pickled. `pickle` calls this for all but the basic types."""
        kind = type(value)
        if kind is RebuildStep:
            return value.reduced
        if kind is _OwnerSwitch:
            self._own(value.put.owner)
            return rebuild.nothing, (value.put.step,)
        if kind is DeferredReduction:
            return value.reduce()
        if id(value) in HELPERS:
            return NotImplemented
        if issubclass(kind, CODE):
            return reduce_code(self._walk, value)
        if kind is CellType:
            return rebuild.make_cell, ()
        if kind is CodeType:
            file = self._plan.code_folders.hide(value.co_filename)
            return marshal.loads, (stable_marshal(in_file(value, file)),)
        if issubclass(kind, ModuleType):
            return self._module(value)
        return self._object(value)

    def _module(self, module: ModuleType) -> Reduced:
        """Reduce a module that data holds, so that code may read any of its variables."""
        variables = namespace(module)
        name = str(variables.get("__name__"))
        if name.partition(".")[0] == "noria":
            return importlib.import_module, (name,)
        home = self._walk.home(variables)
        self._walk.in_place_of(module)
        self._walk.whole(variables)
        return rebuild.same, (home,)

    def _object(self, value: Any) -> Reduced:
        """Reduce an object that is neither code nor a module. One that has no pickle may become a hole."""
        owner = self._walk.owner
        kind = type(value)
        way = self._plan.way(module_of(kind) or SCRIPT)
        is_norias = way is TransferMode.NORIA and not issubclass(kind, Pickled)
        if owner is not None and (is_norias or starts_calls(value)):
            return misses.Hole, (str(owner), NOT_IN_A_CALL)
        if way is TransferMode.COPY and is_python_class(kind) and id(kind) not in self._ready:
            # The class comes first, because its attributes may lead back to this object.
            self._ready.add(id(kind))
            filled = DeferredReduction(self._catch_up) if instances.traits_of(kind).runs_when_loaded else None
            return operator.getitem, ((kind, filled, value), 2)
        try:
            reduced = with_gradient(value, self._reduced(value))
            return reducers.registered(value, reduced, self._plan.origins)
        except (MemoryError, CannotTravel, Uncopyable):
            raise
        except Exception as error:
            if owner is None:
                raise
            # Another plan can do better than a hole: an empty cache, the class's own pickle, or a new import.
            if owner.is_cache or owner in self._plan.direct or can_run_again(owner, self._plan):
                raise Uncopyable(owner, reason_of(error)) from None
            self._reach.notes.holes.add(str(owner))
            return misses.Hole, (str(owner), reason_of(error))

    def _reduced(self, value: Any) -> Reduced:
        kind = type(value)
        if id(kind) not in self._traits:
            is_copied = id(kind) in self._reach.numbers and is_by_value(self._walk, kind)
            # An exception's own pickle calls its constructor with the wrong arguments.
            is_copied |= issubclass(kind, BaseException) and module_of(kind) in self._plan.again
            self._traits[id(kind)] = (
                instances.traits_of(kind) if is_copied and not issubclass(kind, Pickled) else None
            )
        traits = self._traits[id(kind)]
        if traits is None:
            return self._by_protocol(value)
        reduced = self._instance(value, traits)
        owner = self._walk.owner
        if (
            traits.has_hash
            and owner
            and instances.keeps_hash(value, reduced)
            and can_run_again(owner, self._plan)
        ):
            raise TypeError(f"a {kind.__name__} remembers its hash, which differs between processes")
        return reduced

    def _instance(self, value: Any, traits: instances.ClassTraits) -> Reduced:
        """Reduce an instance of a copied class. If its attributes cannot be copied, the class decides."""
        direct = instances.reduce_directly(value, traits)
        if direct and not traits.has_protocol:
            return direct
        reduced = self._by_protocol(value)
        if bare := instances.without_constructor(value, reduced, traits):
            return bare
        owner = self._walk.owner
        if direct is None or owner is None or owner in self._plan.by_protocol:
            return reduced
        self._plan.direct.add(owner)
        return direct

    def _by_protocol(self, value: Any) -> Reduced:
        """Reduce an object as `pickle` would, apart from the special cases of `reducers`."""
        if type(value) is namespace(sys.modules.get("numpy")).get("ndarray") and (view := self._view(value)):
            return view
        notes = self._reach.notes
        reduced = reducers.reduce_state(value) or reducers.reduce_object(value, notes, self._plan.origins)
        if type(value) is object or reduced is None:
            self._reach.number(value)
        if reduced is None:
            return self._unique(value)
        maker = reduced[0]
        is_own = self._plan.way(module_of(maker) or SCRIPT) is not TransferMode.LIBRARY
        # The jail will run the user's function to make this object, so that function must be complete first.
        if is_own and (id(maker) not in self._ready or type(maker) is types.MethodType):
            self._ready.add(id(maker))
            return rebuild.call, (maker, reduced[1], {}, DeferredReduction(self._catch_up)), *reduced[2:]
        return reduced

    def _view(self, array: Any) -> Reduced | None:
        """Reduce a NumPy array as a view, if the array whose memory it shares is sent too."""
        base = array.base
        self._reach.arrays.add(id(array))
        if type(base) is not type(array) or base.dtype.hasobject or not base.flags.forc or not array.size:
            return None
        self._reach.viewed.add(id(base))
        if id(base) not in self._plan.viewed:
            return None
        offset = array.__array_interface__["data"][0] - base.__array_interface__["data"][0]
        layout = {"shape": array.shape, "dtype": array.dtype, "offset": offset, "strides": array.strides}
        return rebuild.make_array_view, (base, layout, array.flags.writeable)

    def _unique(self, value: Any) -> Reduced:
        """Reduce an object of the user's that pickles as a name."""
        if reducers.is_type_variable(value):
            return reducers.reduce_type_variable(value)
        if self._plan.way(module_of(value)) is TransferMode.SOURCE:
            self._walk.by_name(module_of(value))
            return rebuild.find, (module_of(value), value.__reduce_ex__(5))
        if direct := instances.reduce_directly(value, instances.traits_of(type(value))):
            return direct
        raise TypeError(f"a {type(value).__name__} exists only under its name")


def _moved(folders: tuple[str, ...], code_folders: CodeFolders, value: object) -> str | None:
    """Return the path in the jail for a string that leads into one of these folders."""
    if type(value) is str and value.startswith(folders):
        is_inside = any(f"{value}/".startswith(f"{folder}/") for folder in folders)
        return references.moved(code_folders.hide(value)) if is_inside else None
    return None


def _in_order_of_creation(steps: list[OwnedStep]) -> list[OwnedStep]:
    """Order data as the imports have made it, because `__setstate__` may read earlier variables."""
    variables = [put for put in steps if put.is_variable and put.owner is not None]
    if len(variables) < 2:
        return steps
    names = {put.owner.module for put in variables if put.owner}
    order = (
        [name for name in sys.modules.copy() if name in names and name != SCRIPT]
        if len(names) > 1
        else [*names]
    )
    positions: dict[tuple[str, str], int] = {}
    for module in (*order, SCRIPT):
        if module in names:
            for name in list(namespace(sys.modules.get(module))):
                positions.setdefault((module, name), len(positions))
    return sorted(
        steps, key=lambda put: positions.get(put.owner[:2], -1) if put.is_variable and put.owner else -1
    )
