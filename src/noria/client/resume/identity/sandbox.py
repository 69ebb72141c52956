"""Identify calls in the sandbox by the input that each would have as an executor's first and only unit."""

from __future__ import annotations

import ast
import copy
import marshal
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple

from noria.client.dispatch.sandbox import SandboxCalls
from noria.client.resume.identity.encodings import EncodingHasher
from noria.client.resume.identity.fingerprint import Fingerprint, digest_of, prints_of, seed_of
from noria.client.resume.identity.plain import plain
from noria.client.resume.identity.sources import SourceLayout, packages_in
from noria.client.resume.identity.steps import StepOutline
from noria.functions.captured import STANDARD, Call, CapturedFunction
from noria.functions.preludes.patch_code import packed_modules
from noria.functions.preludes.streams import may_draw
from noria.primitives.hashes import blake3
from noria.primitives.syntax import parse_quietly
from noria.work.errors import ArchiveTooLarge
from noria.work.guest.container import FUNCTION, MODULE, Step
from noria.work.guest.decoder import decode
from noria.work.guest.kinds import UnencodableValue
from noria.work.runtimes import pinned

REMEMBERED_MAX: Final = 64


class SandboxIdentities:
    """Identifies the functions of an `Executor` or a `LocalExecutor`.

    Create it before a call fixes the runtime, so that no fingerprint depends on the executor's earlier calls.
    """

    def __init__(self, sandbox: SandboxCalls) -> None:
        choice = copy.copy(sandbox.choice)
        # Python adds this cache to a class when it first copies an instance.
        choice.options = replace(choice.options, ignored_attribute="__slotnames__")
        # Released fingerprints cover an estimator's attributes, whatever form it travels in.
        choice.options = replace(choice.options, constructs_estimators=False)
        self._choice = choice
        self._layout = SourceLayout()
        self._options = seed_of(sandbox.streams) | prints_of(returns_prints=sandbox.returns_prints)
        if choice.bundle:
            self._options |= packages_in(choice.bundle, choice.own, self._layout)

    def of(self, fn: Callable[..., Any]) -> SandboxIdentity:
        """Copy a function as it is now."""
        try:
            return SandboxIdentity(self._choice.capture(fn), self._fingerprint, bool(self._choice.bundle))
        except UnencodableValue as error:
            # The serialiser's frames would not help the user.
            raise error.with_traceback(None) from None

    def _fingerprint(self, runtime: str, function: StepOutline, arguments: StepOutline) -> Fingerprint:
        given = self._choice.given
        program = given.program_id if given else _program_id(runtime)
        layout = self._layout | function.layout | arguments.layout
        around = self._options | Fingerprint({"the runtime": program}) | layout.fingerprint()
        return around | function.fingerprint | arguments.fingerprint


class _FunctionOutline(NamedTuple):
    """The outline of a function's own steps, and their share of each call's key."""

    outline: StepOutline
    key: bytes


class SandboxIdentity:
    """The `FunctionIdentity` of a function in the sandbox."""

    def __init__(
        self,
        captured: CapturedFunction,
        fingerprint: Callable[[str, StepOutline, StepOutline], Fingerprint],
        has_packages: bool,
    ) -> None:
        self.name = captured.name
        self.may_draw = has_packages
        """Whether any of its calls so far may draw random numbers."""
        self._captured = captured
        self._fingerprint = fingerprint
        self._shared = {id(one) for one in captured.objects}
        self._functions: dict[bytes, _FunctionOutline] = {}
        """By the head of the input. The arguments may choose another runtime."""
        self._arguments: dict[object, tuple[StepOutline, Fingerprint]] = {}
        self._plain: dict[bool, Fingerprint] = {}
        self._omitted = Fingerprint({})
        if captured.is_incomplete and captured.runtime == STANDARD.runtime:
            # Another call may move this one to the scientific runtime. That runtime needs another snapshot of
            # this function, with more of its code, so the fingerprint covers both snapshots.
            with suppress(UnencodableValue, ArchiveTooLarge):
                self._omitted = self._read(captured.for_science().call())[1]
        self._key, self._plain[False] = self._read(captured.call())

    def call(self, args: Sequence[Any], kwargs: Mapping[str, Any], /) -> tuple[bytes, Fingerprint]:
        """Return the digest of a call's arguments, and its fingerprint."""
        found = plain(args, kwargs, self._shared)
        if found is None:
            return self._encode(args, kwargs)
        fingerprint = self._plain.get(found.has_numpy)
        # If the code computes names, a string among the arguments may cause the global that it names to be
        # sent, so even plain calls cannot share a fingerprint.
        if fingerprint is None or self._captured.computes_names:
            fingerprint = self._plain[found.has_numpy] = self._encode(args, kwargs)[1]
        return blake3(self._key + found.digest), fingerprint

    def refresh(self) -> None:
        """Forget the cached fingerprint of plain arguments that hold NumPy's numbers.

        Such a call also sends NumPy's settings, such as its print options, which the program may have changed
        since. All other arguments that bring state are encoded anew for each call.
        """
        self._plain.pop(True, None)

    def _encode(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> tuple[bytes, Fingerprint]:
        try:
            return self._read(self._captured.call(args, kwargs))
        except UnencodableValue as error:
            raise error.with_traceback(None) from None

    def _read(self, call: Call) -> tuple[bytes, Fingerprint]:
        # The head has 8 bytes that mark the format, 4 bytes of length, and the function. On the scientific
        # runtime, the last piece holds the buffers' sizes and the arguments, and ends with 4 bytes of length.
        head, *buffers, part = call.pieces
        sizes = ()
        if call.runtime != STANDARD.runtime:
            sizes, (part,), *_ = decode(part[:-4])
        encodings = EncodingHasher(buffers, sizes)
        if head not in self._functions:
            _, steps, data = decode(head[12 : 12 + int.from_bytes(head[8:12])])
            self.may_draw = self.may_draw or _may_draw(steps, data)
            entry = encodings.content(data)
            outline = StepOutline(steps, entry, encodings, call.code.function)
            self._functions[head] = _FunctionOutline(outline, outline.key(entry))
        function = self._functions[head]

        _, steps, data = decode(part)
        self.may_draw = self.may_draw or (may_draw(part) and _may_draw(steps, data))
        values = encodings.content(data)
        shape = head, digest_of(steps), values.references
        # Steps refer to buffers only by number, so equal steps can stand for different contents. The cache is
        # not used if the arguments have steps and buffers of their own. `call.shared` counts the head and the
        # function's buffers.
        known = None if steps and len(buffers) >= call.shared else self._arguments.get(shape)
        if known is None:
            outline = StepOutline(steps, values, encodings, call.code.arguments[0], function.outline)
            known = outline, self._fingerprint(call.runtime, function.outline, outline) | self._omitted
            if len(self._arguments) >= REMEMBERED_MAX:
                self._arguments.clear()
            self._arguments[shape] = known
        outline, fingerprint = known
        return blake3(function.key + outline.key(values)), fingerprint


def _may_draw(steps: Sequence[Step], data: bytes) -> bool:
    """Ignore comments and the names of files, which must not change a call's key."""
    code = [_bare(one[7]) if one[0] == FUNCTION else one[:2] if one[0] == MODULE else one for one in steps]
    return may_draw(data) or may_draw(marshal.dumps(code).replace(packed_modules(), b""))


@lru_cache(maxsize=1024)
def _bare(source: str) -> str:
    with suppress(SyntaxError, ValueError, RecursionError):
        return ast.unparse(parse_quietly(source))
    return source


@cache
def _program_id(runtime: str) -> bytes:
    return bytes(pinned(runtime).program_id)
