"""Decode the untrusted stdout of a native Python call, without unpickling any of it."""

from __future__ import annotations

import errno
import importlib
import os
import pickle
import sys
from collections import OrderedDict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from noria.client.files.code_folders import SHOWN, CodeFolders
from noria.client.files.diagnostics.advice import STAYED_BEHIND
from noria.client.trust import Trust, load_trusted
from noria.functions.capture.large.refusals import NATIVE_TIER
from noria.functions.capture.pickled import NATIVE_RUNTIME, Pickle, SentCode
from noria.functions.preludes.call_setup import NO_SETUP, CallSetup
from noria.functions.results.decode import decode_result, file_advice, has_raised
from noria.functions.results.decoder import Budget
from noria.functions.results.parts import decode_any
from noria.native.bootstrap.appendix import APPENDED
from noria.native.bootstrap.references import VALUE_BYTES_MAX, is_returnable, moved
from noria.native.bootstrap.tensors import FORM, check_form, from_form
from noria.native.remote import NativeRemote
from noria.native.values.returned import AppendixReader
from noria.primitives.system.storage import is_shared_block
from noria.work.errors import MalformedResult
from noria.work.files.source import FolderSource
from noria.work.guest.container import OUTPUT_MAGIC, pack_raised, parse_raised
from noria.work.guest.decoder import MalformedValue
from noria.work.guest.kinds import UnencodableValue
from noria.work.science_guest.libraries import library

TRACEBACK_LENGTH_MAX: Final = 1 << 18
"""A longer traceback keeps its aliases, because a miner could fill it with them to use up memory."""
SHARED_BLOCK: Final = (
    "A call cannot open your machine's shared memory by its name: pass the SharedMemory object, or an "
    "array in it."
)


def decode_output(
    stdout: bytes,
    *,
    code: Sequence[Any],
    imports: tuple[str, ...],
    sourced: tuple[str, ...],
    trusts: Trust,
    setup: CallSetup = NO_SETUP,
    folders: CodeFolders = SHOWN,
    files: FolderSource | None = None,
) -> Any:
    """Return a call's value, with a `Remote` for each pickle, or raise its exception.

    `code` went with the call by value, and the modules `sourced` as source. `trusts` loads each pickle.
    Otherwise its methods run with the call's `setup`. None stands for code that is no longer known.
    `folders` gives a traceback the real names of its files. `files` has the result's appendix.
    """
    sent = SentCode(0, {number: one for number, one in enumerate(code) if one is not None}, ({},))
    opened = list[tuple[NativeRemote, Pickle]]()
    tensors = HeldTensors()

    def receive(name: object, data: object, position: object, numbers: object) -> object:
        if type(name) is str and type(position) is str and position == FORM:
            form = ReturnedForm(name, data)
            if (built := form.built()) is not None:
                return built if trusts else tensors.hold(built)
            data = form.pickled()
            position = 0
        if type(name) is not str or type(data) is not bytes:
            raise MalformedValue("malformed result: an unexpected object")
        content = Pickle(name, data, sent.find(position, numbers), NATIVE_RUNTIME, imports, setup)
        if trusts:
            return load_trusted(NativeRemote(content), trusts)
        # The decoder passes parts to libraries, and an empty `Remote` cannot start calls for them.
        opened.append((NativeRemote(None), content))
        return opened[-1][0]

    appendix = AppendixReader(files)
    try:
        if has_raised(stdout):
            with folders.restoring(stdout, setup.allowed):
                return _raise(stdout, _classes(stdout, code, sourced), imports, folders)
        encoding = _encoding(stdout, appendix)
        budget = Budget(receive=receive, appended=appendix.value, allowed=setup.allowed)
        with folders.restoring(encoding, setup.allowed):
            value = decode_any(encoding, _classes(encoding, code, sourced).get, VALUE_BYTES_MAX, budget)
    except MalformedValue as error:
        raise MalformedResult(str(error)) from None
    tensors.release()
    for remote, content in opened:
        NativeRemote.__init__(remote, content)
    return value


def _encoding(stdout: bytes, appendix: AppendixReader) -> bytes:
    """Return the encoded value of a call that has returned."""
    if stdout.startswith(OUTPUT_MAGIC + APPENDED):
        return appendix.end(int.from_bytes(stdout[9:17], "little"))
    if not stdout.startswith(OUTPUT_MAGIC + b"V"):
        raise MalformedValue("malformed result: the header is wrong")
    return stdout[9:]


def _classes(stdout: bytes, code: Sequence[Any], sourced: tuple[str, ...]) -> dict[str, type]:
    """Return the user's classes that the result may name."""
    classes = {str(number): one for number, one in enumerate(code) if isinstance(one, type)}
    for module in sourced:
        if f"{module}:".encode() in stdout:
            with suppress(Exception):
                members = vars(importlib.import_module(module)).items()
                classes |= {f"{module}:{name}": one for name, one in members if isinstance(one, type)}
    own = set(map(id, code))
    is_open = partial(is_returnable, is_own=lambda kind: id(kind) in own or kind.__module__ in sourced)
    return {name: kind for name, kind in classes.items() if is_open(kind)}


def _raise(stdout: bytes, classes: dict[str, type], imports: tuple[str, ...], folders: CodeFolders) -> Any:
    """Raise a call's exception. It keeps its type also if that is from a loaded package of the call."""
    raised = parse_raised(stdout[9:])
    if len(raised.traceback) <= TRACEBACK_LENGTH_MAX:
        raised = raised._replace(traceback=folders.original(raised.traceback))
    name, _, number = raised.kind.partition("#")
    module, _, path = name.partition(":")
    kind = classes.get(number)
    if kind is None and module.partition(".")[0] in {one.partition(".")[0] for one in imports}:
        kind = getattr(sys.modules.get(module), "__dict__", {}).get(path)
    if isinstance(kind, type) and issubclass(kind, Exception):
        classes[name] = kind
    try:
        return decode_result(pack_raised(raised._replace(kind=name)), classes)
    except UnencodableValue as error:
        # That advice holds only for the sandbox.
        error.remedy = str(error.remedy).removesuffix(f". {NATIVE_TIER}")
        raise
    except OSError as error:
        # The advice on writing files holds only for the sandbox.
        if type(error) is OSError and error.errno == errno.EROFS and file_advice(error):
            error.__notes__[-1] = "a native call can write only to its working folder, its home and /tmp"
        path = error.filename.removeprefix(moved("")) if type(error.filename) is str else ""
        if error.errno == errno.ENOENT and path.startswith("/") and os.path.lexists(path):
            error.add_note(STAYED_BEHIND)
        elif path.startswith("/") and file_advice(error) and is_shared_block(path):
            # The advice on files, which `decode_result` has added, does not help here.
            error.__notes__[-1] = SHARED_BLOCK
        raise


# Open the tensors and state dictionaries of an untrusted result, which `bootstrap/tensors.py` describes.


@dataclass(frozen=True, slots=True)
class ReturnedForm:
    """The form of a returned tensor or state dictionary. An invalid one raises `MalformedValue`."""

    name: str
    form: object

    def __post_init__(self) -> None:
        try:
            check_form(self.name, self.form)
        except ValueError as error:
            raise MalformedValue(f"malformed tensor: {error}") from error

    def __reduce__(self) -> tuple[Any, ...]:
        return from_form, (self.name, self.form)

    def pickled(self) -> bytes:
        """Return a pickle of the value for a `Remote`, whose jail may have what this process lacks."""
        return pickle.dumps(self, 5)

    def built(self) -> Any:
        """Return the value, or None if this process has no PyTorch that knows its type of elements."""
        try:
            with library("torch").inference_mode(False):
                return from_form(self.name, self.form)
        except (ImportError, AttributeError):
            return None
        except (ValueError, RuntimeError) as error:
            raise MalformedValue(f"malformed tensor: {error!s:.200}") from error


class HeldTensors:
    """Keeps a result's tensors empty until it is decoded.

    The decoder passes parts to libraries. Iterating over a tensor would turn each byte into an object.
    """

    def __init__(self) -> None:
        self._held: list[tuple[Any, Any]] = []

    def hold(self, value: Any) -> Any:
        """Return what stands for a built value in the result."""
        torch = library("torch")
        is_state = type(value) is OrderedDict
        with torch.inference_mode(False):
            for tensor in value.values() if is_state else [value]:
                self._held.append((tensor, tensor.data))
                tensor.data = tensor.new_empty(0)
        return value

    def release(self) -> None:
        """Give each tensor its elements."""
        for tensor, data in self._held:
            tensor.data = data
        self._held.clear()
