"""Objects that cannot be sent. Each error gives the object, reason, location and remedy."""

import math
import socket
import subprocess
import sys
import threading
import types
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import pytest

from noria import _core
from noria.functions.capture.origins import CannotTravel, GuestModules
from noria.functions.capture.values import UnencodableValue
from noria.functions.captured import capture
from noria.primitives import hashes
from noria.work.errors import ArchiveTooLarge
from tests.functions.functions_project import units

HANDLE = sys.__stdin__
LOCK = threading.Lock()
NESTED = {"rows": [1, 2, {"handle": HANDLE}]}
GENERATOR = (x for x in "ab")
MADE: dict[str, Any] = {}
exec("def made(x):\n    return x\n\nanonymous = lambda x: x\n", MADE)


class Owner:
    handle = HANDLE


INSTANCE = Owner()


@dataclass
class Holder:
    value: Any

    def get(self) -> Any:
        return self.value


def uses_handle() -> object:
    return HANDLE


def uses_lock() -> object:
    with LOCK:
        return 1


def uses_nested() -> object:
    return NESTED


def uses_generator() -> object:
    return next(GENERATOR)


def uses_instance() -> object:
    return INSTANCE.handle


def uses_class_of_package() -> object:
    return msgspec.json.encode(1)


def uses_extension() -> object:
    return _core.keccak256(b"")


def uses_noria() -> object:
    return hashes.keccak256(b"")


def uses_socket() -> object:
    return socket.gethostname()


def uses_process() -> object:
    return subprocess.run(["true"], check=True)


def imports_package() -> object:
    import msgspec.json as json

    return json


def imports_missing() -> object:
    import no_such_package  # type: ignore[import-not-found]

    return no_such_package


def imports_multiprocessing() -> object:
    import multiprocessing

    return multiprocessing.cpu_count()


def module_as_value() -> object:
    return vars(units)


async def waits() -> None: ...


async def waits_and_yields() -> AsyncIterator[int]:
    yield 1


def calls_made() -> object:
    return MADE


def with_open_file() -> Callable[[], object]:
    handle = HANDLE
    return lambda: handle


def with_default(handle: Any = HANDLE) -> object:
    return handle


def numbers() -> Iterator[int]:
    yield 1


CLOSURES = {with_open_file, lambda: 1}


def uses_closures_in_a_set() -> object:
    return CLOSURES


CASES: list[tuple[Any, str]] = [
    (uses_handle, "global 'HANDLE' cannot be sent: values of type _io.TextIOWrapper do not travel; read"),
    (uses_lock, "global 'LOCK' cannot be sent: values of type _thread.lock do not travel; units run alone"),
    (uses_nested, "global 'NESTED'['rows'][2]['handle'] cannot be sent: values of type _io.TextIOWrapper"),
    (uses_generator, "global 'GENERATOR' cannot be sent: values of type generator do not travel; turn it"),
    (uses_instance, "attribute 'handle' of class Owner cannot be sent: values of type _io.TextIOWrapper"),
    (uses_class_of_package, "module msgspec cannot be sent: msgspec is a package with compiled modules"),
    (uses_extension, "module noria._core cannot be sent: a call cannot start other calls, nor use anything"),
    (uses_noria, "module noria.primitives.hashes cannot be sent: a call cannot start other calls"),
    (uses_socket, "module socket cannot be sent: socket is a module of the standard library that does not"),
    (uses_process, "module subprocess cannot be sent"),
    (imports_package, "import of msgspec.json cannot be sent: msgspec is a package with compiled modules"),
    (imports_missing, "import of no_such_package cannot be sent: No module named 'no_such_package'"),
    (imports_multiprocessing, "import of multiprocessing cannot be sent"),
    (module_as_value, "units as a value cannot be sent: only the attributes that the code names are sent"),
    (waits, "async function waits cannot be sent: a unit has no event loop; make it a plain function"),
    (waits_and_yields, "async function waits_and_yields cannot be sent"),
    (MADE["made"], "function made cannot be sent: its source is neither in a file"),
    (MADE["anonymous"], "lambda cannot be sent: its source is neither in a file"),
    (
        with_open_file(),
        "variable 'handle' of with_open_file.<locals>.<lambda> cannot be sent: values of type",
    ),
    (with_default, "default of 'handle' of with_default cannot be sent: values of type _io.TextIOWrapper"),
    (msgspec.json.encode, "cannot be sent: msgspec is"),
    (Holder(1).get, ""),
    (numbers, ""),
    (uses_closures_in_a_set, "in a set, whose order is not fixed; put it into a list"),
    (3, "3 cannot be sent: it cannot be called; pass a function"),
]  # fmt: skip


@pytest.mark.parametrize(("function", "message"), CASES, ids=[message[:40] for _, message in CASES])
def test_the_message_says_what_why_and_what_to_do(function: Any, message: str) -> None:
    if not message:
        capture(function)
        return
    with pytest.raises(CannotTravel) as caught:
        capture(function)
    text = str(caught.value)
    assert message in text
    assert "; " in text


def test_the_message_says_where() -> None:
    with pytest.raises(CannotTravel) as caught:
        capture(uses_handle)
    line = uses_handle.__code__.co_firstlineno
    assert f"[needed by uses_handle, {Path(__file__).name}:{line}]" in str(caught.value)
    assert caught.value.what == "global 'HANDLE'"


def test_a_package_that_the_runtime_has_is_imported_there() -> None:
    assert capture(uses_class_of_package, GuestModules(packages=frozenset({"msgspec"}))).part


def test_what_the_runtime_lacks_is_for_the_runtime_to_say() -> None:
    def uses_math() -> float:
        return math.pi

    with pytest.raises(CannotTravel, match="module math cannot be sent"):
        capture(uses_math, GuestModules(missing=frozenset({"math"})))
    assert capture(uses_socket, GuestModules(missing=frozenset())).part


def test_a_file_that_changed_since_it_was_loaded_is_not_sent(tmp_path: Path, monkeypatch: Any) -> None:
    file = tmp_path / "edited_module.py"
    file.write_text("def f(x):\n    return x + 1\n")
    monkeypatch.syspath_prepend(tmp_path)
    import edited_module  # type: ignore[import-not-found]

    file.write_text("def f(x):\n    return x - 1\n")
    with pytest.raises(CannotTravel, match="was changed after it was loaded; load the module again"):
        capture(edited_module.f)
    file.write_text("\n\n# moved down\ndef f(x):\n    return x + 2\n")
    with pytest.raises(CannotTravel, match="does not define it"):
        capture(edited_module.f)


def test_a_module_named_like_one_of_the_standard_library_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "colorsys.py"
    file.write_text("def f(x):\n    return x\n")
    module = types.ModuleType("colorsys")
    module.__file__ = str(file)
    exec(compile(file.read_text(), str(file), "exec"), vars(module))
    known = sys.modules.get("colorsys")
    sys.modules["colorsys"] = module
    try:
        with pytest.raises(
            CannotTravel, match="a module of the standard library has its name; rename the file"
        ):
            capture(module.f)
    finally:
        del sys.modules["colorsys"]
        if known:
            sys.modules["colorsys"] = known


@pytest.mark.parametrize(
    ("positional", "named", "message"),
    [
        (
            ({"x": [0, HANDLE]},),
            {},
            "arguments[0]['x'][1] cannot be encoded: values of type _io.TextIOWrapper",
        ),
        ((1,), {"k": LOCK}, "arguments['k'] cannot be encoded: values of type _thread.lock do not travel"),
        ((Holder(GENERATOR),), {}, "arguments[0].value cannot be encoded: values of type"),
        ((waits,), {}, "async function waits cannot be sent"),
        ((numbers,), {}, ""),
        ((with_open_file(),), {}, "variable 'handle' of with_open_file.<locals>.<lambda> cannot be sent"),
    ],
)
def test_arguments_that_cannot_be_sent_are_located(
    positional: tuple[Any, ...], named: dict[str, Any], message: str
) -> None:
    captured = capture(len)
    if not message:
        assert captured.call(positional, named).archive
        return
    with pytest.raises(UnencodableValue) as caught:
        captured.call(positional, named)
    assert message in str(caught.value)


def test_what_is_too_large_says_so() -> None:
    table = bytes(17 << 20)

    def uses_table() -> int:
        return len(table)

    with pytest.raises(ArchiveTooLarge, match="at most 16777216 can be sent; pass large data as arguments"):
        capture(uses_table)
    captured = capture(len)
    with pytest.raises(UnencodableValue, match="longer than 67108864 bytes; split the work"):
        captured.call((bytes(65 << 20),))
    assert len(captured.call((bytes(17 << 20),)).archive) > 17 << 20
