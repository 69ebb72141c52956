"""Encode a call's outcome with the sandbox's codec. Whatever that would alter returns as a pickle."""

from __future__ import annotations

import builtins
import errno
import sys
from types import ModuleType
from typing import Any, Final

import cloudpickle

from noria.native.bootstrap import tensors
from noria.native.bootstrap.appendix import Appendix, PickleBlocks
from noria.native.bootstrap.references import VALUE_BYTES_MAX, is_returnable
from noria.native.bootstrap.storages import reduce_storage
from noria.native.bootstrap.systems import reduce_by_name, reduce_long_double
from noria.native.bootstrap.torch_state import is_model, with_registration
from noria.work import science_forms
from noria.work.carried import object_guest, results_guest
from noria.work.guest import container, harness
from noria.work.guest.encoder import WRITERS, Encoder
from noria.work.guest.encoder import encode as encode_plainly
from noria.work.guest.kinds import HINTS, UnencodableValue
from noria.work.science_guest import codec, records
from noria.work.science_guest.libraries import LIBRARIES, Form, library, package_of
from noria.work.science_patches import parts

RECORDS: Final = ("OptimizeResult", "Bunch", "LbfgsInvHessProduct")
"""The libraries' result classes that keep their type."""
ADVICE: Final = "If your machine has this package, name it in packages=[...], and miners will install it."
EXCEPTION_BYTES_MAX: Final = 30 << 20
"""Bounds an exception's arguments, and its attributes. Both fit with its traceback in the codec's 64 MiB."""

_write_standard: Final = Encoder.other
_appendix: Final = Appendix()


class Program:
    """The user's code in one call, as the codec sees it."""

    def __init__(self, objects: list[Any], modules: set[str]) -> None:
        # A result refers to a module by its name.
        self.objects = [object() if issubclass(type(one), ModuleType) else one for one in objects]
        self._modules = modules
        self.classes = {str(number): one for number, one in enumerate(objects) if issubclass(type(one), type)}
        self.names = {id(kind): name for name, kind in self.classes.items()}

    def class_name(self, kind: type) -> str:
        """Return the name under which the client knows a class."""
        if not is_returnable(kind, self._is_own):
            raise UnencodableValue(f"{kind.__qualname__} is not a plain class of yours")
        return self.names.get(id(kind)) or f"{kind.__module__}:{kind.__qualname__}"

    def show_sources(self) -> None:
        """Do nothing: tracebacks have their lines already."""

    def _is_own(self, kind: type) -> bool:
        home = sys.modules.get(kind.__module__) if kind.__module__ in self._modules else None
        return id(kind) in self.names or getattr(home, kind.__qualname__, None) is kind


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """Writes what `restore_guest.restore_object` reads."""

    def __init__(self, file: PickleBlocks, own: dict[int, int]) -> None:
        super().__init__(file, 5)
        self.own, self.numbers = own, dict[int, int]()
        self.generator = getattr(sys.modules.get("numpy.random.mtrand"), "_rand", self)

    def persistent_id(self, value: object) -> int | str | None:
        if id(value) in self.own:
            return self.numbers.setdefault(self.own[id(value)], len(self.numbers))
        return "generator" if value is self.generator else None

    def reducer_override(self, value: object) -> Any:
        if is_model(value) and type(value) not in self.dispatch_table:
            own = value.__reduce_ex__(5)
            return own if isinstance(own, str) else with_registration(value, own)
        reduced = reduce_storage(value) or reduce_long_double(value) or reduce_by_name(value)
        return reduced or super().reducer_override(value)


class _Packer(object_guest.Packer):
    def closed(self, value: Any, path: str, error: Any) -> object_guest.Closed:
        pickler, name = _Pickler(file := PickleBlocks(), self.own), type(value).__name__
        try:
            if form := tensors.form_of(_unwrapped(value)):
                return object_guest.Closed(name, form, tensors.FORM, [])
            pickler.dump(value)
        except MemoryError:
            raise
        except Exception as failure:
            reason = f"the {name} cannot be pickled ({str(failure)[:200]})"
            raise UnencodableValue(reason, HINTS.get(name, "leave that part out"), path) from None
        return object_guest.Closed(name, file, 0, list(pickler.numbers))


def _unwrapped(value: Any) -> Any:
    """Return the value in a pool's `Whole`, whose class each call defines anew, or the value itself."""
    home = getattr(type(value).__base__, "__module__", None)
    return value.value if home == "noria.work.pool_guest" else value


def install() -> None:
    """Extend the codec."""
    Encoder.other = _write_other  # type: ignore[method-assign]
    WRITERS[bytes] = WRITERS[bytearray] = _appendix.write_bytes
    WRITERS[str] = _appendix.write_text
    WRITERS[PickleBlocks] = _appendix.write_pickle
    vars(results_guest).update(
        plainly=_encode_whole,
        described=harness.describe,
        translate=_name_error_number,
        has_our_number=lambda *_: True,
    )
    vars(harness).update(encode=_encode, MAX_EXCEPTION_BYTES=EXCEPTION_BYTES_MAX)


def _name_error_number(fields: dict[str, Any], number: object, _: bool) -> None:
    """Let the client choose the number of an `OSError`, because it may be a Mac."""
    name = errno.errorcode.get(number) if type(number) is int else None
    if name and fields.get("errno") is number:
        fields["errno"] = results_guest.Part("os:linux errno", name, number)


def returned(value: object, program: Program) -> bytes:
    """Return the output of a call that has returned."""
    packer = _Packer(_encode_result, program, 0, list(range(len(program.objects))))
    _appendix.is_open = True
    try:
        return container.OUTPUT_MAGIC + _appendix.finish(packer.encode(value))
    finally:
        _appendix.is_open = False
        _appendix.clear()


def raised(error: BaseException, program: Any) -> bytes:
    """Return the output of a call that has raised."""
    frames, kind = error.__traceback__, type(error)
    while frames is not None and str(frames.tb_frame.f_globals.get("__name__")).startswith("noria."):
        frames = frames.tb_next
    if isinstance(error, ImportError):
        error.add_note(ADVICE)
    try:
        described = results_guest.describe(error.with_traceback(frames), program)
    except Exception:
        described = harness.describe(error, program)
    if package_of(kind) in LIBRARIES and "numpy" in sys.modules:
        described = library("noria.work.science_guest.harness")._portable(described, kind)
    # The name tells the client which of its classes this is.
    number = program.names.get(id(kind))
    return container.pack_raised(
        described._replace(kind=f"{described.kind}#{number}") if number else described
    )


def _encode(value: object, **options: Any) -> bytes:
    try:
        return encode_plainly(value, **options)
    except UnencodableValue:
        return results_guest.encode(value, **options)


def _encode_result(value: object, **options: Any) -> bytes:
    """Act like `_encode`, and leave only this value's data in the appendix."""
    try:
        _appendix.clear()
        return encode_plainly(value, limit=VALUE_BYTES_MAX, **options)
    except UnencodableValue:
        _appendix.clear()
        return results_guest.encode(value, limit=VALUE_BYTES_MAX, **options)


def _encode_whole(value: object, **options: Any) -> bytes:
    """Encode the list of a value's parts, which the client reads without the appendix."""
    was_open = _appendix.is_open
    _appendix.is_open = False
    try:
        return encode_plainly(value, **options)
    finally:
        _appendix.is_open = was_open


def _write_other(self: Encoder, value: Any) -> None:
    kind, package = type(value), package_of(type(value))
    if codec.is_scalar(value):
        codec.write_scalar(self, value)
    elif kind.__name__ == "ndarray" and science_forms.is_plain_array(value):
        _appendix.write_array(self, value)
    elif form := _exact_form(value, package):
        codec.write_form(self, value, form)
    elif kind is type and package_of(value) == "numpy" and value in library("numpy").sctypeDict.values():
        codec.write_form(self, value, ("scalar type", library("numpy").empty(0, value)))
    elif isinstance(value, type) and getattr(builtins, value.__name__, None) is not value:
        self.class_name(value)
        self.refer(value, ("a class", ""))
    elif package == "collections" and getattr(value, "__dict__", None):
        self.refer(value, ("it has attributes", ""))
    else:
        _write_standard(self, value)


def _exact_form(value: Any, package: str) -> Form | None:
    """Return the form of a scientific value if the client will rebuild the same type and content."""
    name = type(value).__name__
    if package in ("scipy", "sklearn") and name in RECORDS:
        is_public = not isinstance(value, dict) or all(type(key) is str and key[:1] != "_" for key in value)
        return records.form_of(value) if is_public else None
    if package not in ("numpy", "pandas", "PIL"):
        return codec.form_of(value)
    if name == "memmap" or (package == "PIL" and name != "Image"):
        return None
    if package == "pandas":
        pd, dtype = library("pandas"), getattr(value, "dtype", None)
        zone = getattr(dtype, "tz", None) or getattr(value, "tzinfo" if name == "Timestamp" else "", None)
        if zone is not None and package_of(type(zone)) not in ("datetime", "zoneinfo"):
            return None
        if isinstance(dtype, pd.StringDtype) and dtype.storage != pd.StringDtype().storage:
            return None
    form: Form | None = parts.complete(value, codec.form_of)
    return None if form and form[0] == "with parts" and "lost" in form[2] else form
