"""Decide which of an executor's calls can return objects, and turn their pickles into `Remote` objects."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from noria.client.calls import conclusion
from noria.client.remote import Remote
from noria.client.trust import Trust, checked_trust, load_trusted
from noria.functions.capture.pickled import Pickle
from noria.functions.captured import Call
from noria.functions.preludes.extension import with_compiled_extension
from noria.functions.preludes.objects import may_return_objects, needs_pickles, with_pickles
from noria.work.errors import ArchiveTooLarge, MalformedResult
from noria.work.units.receipts import Status
from noria.work.workers import Outcome


class ReturnedObjects:
    """An executor's option ``trust_results``, and what it has learned about its functions.

    A call carries the code for pickles only if it probably needs it, so that other calls keep their unit ids
    and fuel. After a wrong guess the call runs again, and the function's later calls start with the code.

    Parameters
    ----------
    packages
        The packages that the executor sends with each function.
    trusts
        Whether to load each object on arrival.
    is_confidential
        Whether never to repeat a call, because miners would learn what it returns.
    """

    def __init__(self, packages: tuple[str, ...], *, trusts: Trust, is_confidential: bool = False) -> None:
        self.packages = packages
        self.trusts = checked_trust(trusts)
        self.is_confidential = is_confidential
        self.known: set[Hashable] = set()
        """The functions that have needed a second attempt."""

    def prepare(
        self, name: str, call: Call, *, has_folder: bool, kind: Hashable = None
    ) -> tuple[Call, Conclusion]:
        """Return the call as it is sent, and the decoder of its outcome. `kind` identifies its function."""
        function = kind or name
        call = with_compiled_extension(call, has_folder=has_folder)
        # A call with a folder may well return a path.
        if has_folder or function in self.known or may_return_objects(call, is_wide=self.is_confidential):
            with suppress(ArchiveTooLarge):
                call = with_pickles(call)
        return call, Conclusion(self, name, function, call)


class Conclusion:
    """The decoder of one unit's outcome. Calling it returns the call's result or raises its error.

    It also decides whether the call must run again with the code for pickles.
    """

    __slots__ = ("_arguments_bytes", "_call", "_decode", "_function", "_objects", "_other_bytes")

    def __init__(self, objects: ReturnedObjects, name: str, function: Hashable, call: Call) -> None:
        self._objects = objects
        self._function = function
        self._decode = conclusion(name, call)
        self._arguments_bytes = len(call.pieces[-1])
        self._other_bytes = sum(map(len, call.pieces[:-1]))
        # The unit holds the input.
        self._call = replace(call, pieces=(), files={})

    @property
    def code(self) -> Iterable[object]:
        """The functions and classes that the call has got."""
        return self._call.code

    def __call__(self, outcome: Outcome) -> Any:
        """Return the result, with a `Remote` or the loaded object for each pickle."""
        call = self._call
        packages = self._objects.packages
        opened: list[tuple[Remote, Pickle]] = []

        def receive(name: object, data: object, position: object, numbers: object) -> object:
            if not (call.has_pickles and type(name) is str and type(data) is bytes):
                raise MalformedResult("malformed result: an unexpected object")
            content = Pickle(
                name, data, call.code.find(position, numbers), call.runtime, packages, call.setup
            )
            if self._objects.trusts:
                return load_trusted(Remote(content), self._objects.trusts)
            # The decoder passes parts to libraries, and an empty `Remote` cannot start units for them.
            opened.append((Remote(None), content))
            return opened[-1][0]

        result = self._decode(outcome, receive)
        for remote, content in opened:
            Remote.__init__(remote, content)
        return result

    def lacks_pickles(self, outcome: Outcome) -> bool:
        """Return whether an outcome without files calls for a second attempt with pickles."""
        if self._call.has_pickles or self._objects.is_confidential or outcome.status != Status.OK:
            return False
        return needs_pickles(outcome.output, self._call.classes)

    def again(self, outcome: Outcome, *pieces: bytes) -> bytes | None:
        """Return a new input if the call must run again with pickles; otherwise None.

        `pieces` are the unit's input. `outcome` has no files.
        """
        call = self._call
        if not self.lacks_pickles(outcome):
            return None
        data = b"".join(pieces)
        start = len(data) - self._arguments_bytes
        try:
            second = with_pickles(replace(call, pieces=(data[start:],)), self._other_bytes)
        except ArchiveTooLarge:
            return None
        self._objects.known.add(self._function)
        self._call = replace(second, pieces=())
        return data[:start] + second.pieces[0]


def second_input(
    conclude: Callable[[Outcome], Any] | None, outcome: Outcome, pieces: Sequence[bytes]
) -> bytes | None:
    """Apply `Conclusion.again` if the unit is a call of a function."""
    return conclude.again(outcome, *pieces) if isinstance(conclude, Conclusion) else None
