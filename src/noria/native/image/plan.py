"""The decisions behind one image, and what its layers have reached so far."""

from __future__ import annotations

import copy
from collections.abc import Callable, Collection
from dataclasses import dataclass, field, fields
from typing import Any, NamedTuple

from noria.client.files.code_folders import SHOWN, CodeFolders
from noria.native.dependencies.imports import ParsedModule, read_quietly
from noria.native.image.origins import SCRIPT, ModuleTransferPolicy, TransferMode
from noria.native.image.reducers import PickleDependencies, Reduced
from noria.primitives.errors import Error


class ModuleVariable(NamedTuple):
    """The name of a module's variable, or with `is_cache` of the entries of the cache that it holds."""

    module: str
    name: str
    is_cache: bool = False

    def __str__(self) -> str:
        prefix = "the cache of " if self.is_cache else ""
        return f"{prefix}{self.module}.{self.name}"


class RebuildStep:
    """A call that the jail makes while it unpickles an image. The step's value is that call's result."""

    __slots__ = ("reduced",)

    def __init__(self, function: Callable[..., Any], *arguments: object) -> None:
        self.reduced = function, arguments


class DeferredReduction:
    """A placeholder whose content is computed only when the pickler reaches it.

    It can thus include the steps that were queued while the earlier objects were pickled.
    """

    __slots__ = ("_pending",)

    def __init__(self, reduce: Callable[[], Reduced]) -> None:
        self._pending = [reduce]

    def reduce(self) -> Reduced:
        """Call the function, once."""
        # The pickler's memo keeps this object, which must not keep the pickler.
        return self._pending.pop()()


class Uncopyable(Error):
    """A variable holds something that cannot be copied. The image needs another plan."""

    def __init__(self, variable: ModuleVariable, reason: str) -> None:
        super().__init__(variable, reason)
        self.variable = variable
        self.reason = reason


@dataclass(slots=True)
class ImagePlan:
    """The decisions on how to build one image. Each failed attempt at the image adds to them.

    Attributes
    ----------
    again
        The loaded modules that the jail imports again, each with the cause.
    left_out
        The variables that are not sent, each with the cause.
    direct, by_protocol
        The variables whose objects were copied without their `__reduce__`, and those where that failed.
    libraries
        The user's packages that the jail imports like libraries, each with the cause.
    replaced
        The variables that the initializer assigns. A call does not miss them.
    packages
        The packages that are sent with all their modules.
    computed
        The dotted names in the call's data, which its code may import.
    viewed
        The ids of the NumPy arrays whose views stay views.
    env
        The names of the environment variables that calls get.
    folders
        The folders of the packages that bring their data. They have another path in the jail.
    code_folders
        Gives the code's files their names in the jail.
    sends_whole
        Whether a module is sent with all its variables if code computes their names.
    is_large
        Whether the image may exceed a payload. Only values that the call needs justify that.
    modes
        PyTorch's modes at `submit` or `map`. Later items may be encoded in another thread or block.
    """

    origins: ModuleTransferPolicy
    again: dict[str, str] = field(default_factory=dict)
    left_out: dict[ModuleVariable, str] = field(default_factory=dict)
    direct: set[ModuleVariable] = field(default_factory=set)
    by_protocol: set[ModuleVariable] = field(default_factory=set)
    libraries: dict[str, str] = field(default_factory=dict)
    replaced: set[ModuleVariable] = field(default_factory=set)
    packages: set[str] = field(default_factory=set)
    computed: set[str] = field(default_factory=set)
    viewed: set[int] = field(default_factory=set)
    env: Collection[str] = ()
    folders: tuple[str, ...] = ()
    code_folders: CodeFolders = SHOWN
    sends_whole: bool = True
    is_large: bool = False
    modes: dict[str, Any] = field(default_factory=dict)
    _ways: dict[str, TransferMode] = field(default_factory=dict)

    def way(self, name: str) -> TransferMode:
        """Return how a module is sent under this plan."""
        if name in self.again or (self.libraries and name.partition(".")[0] in self.libraries):
            return TransferMode.SOURCE
        if name not in self._ways:
            self._ways[name] = self.origins.way(name)
        return self._ways[name]


@dataclass(slots=True)
class ImageContents:
    """The index of all that an image's layers hold so far: code, variables, modules and libraries.

    Attributes
    ----------
    code, numbers
        The functions, classes and markers that keep their identity in arguments and results, and the position
        of each by its id.
    inherited
        The ids of the code that only the kept layers of earlier calls have brought.
    homes
        The step that creates each namespace in the jail, by the namespace's id.
    copies
        The names of the modules among these.
    sent
        The variables that were sent, each as the id of its namespace and its name.
    looked_up
        Each namespace by its id, with the names that the walk has looked for in it.
    variables
        The sent variables that belong to a module.
    values
        What the variables, closures and defaults hold.
    arrays, viewed
        The ids of its NumPy arrays, and of those whose memory these share.
    held
        The user's modules that code imports, or refers to as objects.
    whole
        Those whose variables code reads by computed names.
    searched
        The modules whose functions use `globals` or `eval`.
    readers
        The packages whose code uses ``__file__`` or ``__path__``.
    patches
        The variables of libraries that the user has replaced, each as ``module:name``.
    running
        The modules that the jail may import from their source.
    libraries
        The top-level names of the libraries that the call uses.
    names, texts
        The names and the string constants of all code.
    lines
        The source of the functions, by file and line number.
    """

    code: list[Any] = field(default_factory=list)
    numbers: dict[int, int] = field(default_factory=dict)
    inherited: set[int] = field(default_factory=set)
    homes: dict[int, RebuildStep] = field(default_factory=dict)
    copies: set[str] = field(default_factory=set)
    sent: set[tuple[int, str]] = field(default_factory=set)
    looked_up: dict[int, tuple[dict[str, Any], dict[str, None]]] = field(default_factory=dict)
    variables: list[ModuleVariable] = field(default_factory=list)
    values: list[object] = field(default_factory=list)
    classes: list[type] = field(default_factory=list)
    arrays: set[int] = field(default_factory=set)
    viewed: set[int] = field(default_factory=set)
    imports: set[str] = field(default_factory=set)
    held: set[str] = field(default_factory=set)
    whole: set[str] = field(default_factory=set)
    searched: set[str] = field(default_factory=set)
    readers: set[str] = field(default_factory=set)
    patches: set[str] = field(default_factory=set)
    running: dict[str, ParsedModule] = field(default_factory=dict)
    libraries: set[str] = field(default_factory=set)
    names: set[str] = field(default_factory=set)
    texts: set[str] = field(default_factory=set)
    lines: dict[str, dict[int, str]] = field(default_factory=dict)
    notes: PickleDependencies = field(default_factory=PickleDependencies)

    def fork(self) -> ImageContents:
        """Return a copy, to which further layers can add."""
        other = ImageContents(*(copy.copy(getattr(self, one.name)) for one in fields(self)))
        other.lines = {file: dict(lines) for file, lines in self.lines.items()}
        other.looked_up = {
            key: (variables, dict(names)) for key, (variables, names) in self.looked_up.items()
        }
        other.notes = PickleDependencies()
        other.notes.add(self.notes)
        return other

    def number(self, value: object) -> None:
        """Give an object the next position in `code`, unless it has one."""
        if id(value) not in self.numbers:
            self.numbers[id(value)] = len(self.code)
            self.code.append(value)


def can_run_again(variable: ModuleVariable, plan: ImagePlan) -> bool:
    """Return whether the jail should import a variable's module again if the variable cannot be copied."""
    if variable.module == SCRIPT or variable in plan.replaced:
        return False
    return read_quietly(variable.module) is not None
