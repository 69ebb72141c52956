"""Extended results, and malformed encodings of them."""

import ast
import datetime
import types
import zlib
import zoneinfo
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.functions.captured import capture
from noria.functions.preludes.results_text import SOURCE, results_text, stripped
from noria.functions.results.parts import EXTENDED, decode_any
from noria.work.guest.decoder import MalformedValue
from noria.work.guest.encoder import encode
from tests.work.guest_process import Guest

BERLIN = zoneinfo.ZoneInfo("Europe/Berlin")


class Slotted:
    __slots__ = ("__hidden", "peer", "value")

    def __init__(self, value: int) -> None:
        self.value, self.__hidden, self.peer = value, value + 1, self

    def hidden(self) -> int:
        return self.__hidden


class Names(list[str]):
    title = ""


class Guarded:
    made = 0

    def __new__(cls) -> "Guarded":
        cls.made += 1
        return super().__new__(cls)

    def __setattr__(self, name: str, value: object) -> None:
        raise AssertionError("no code of the user's runs when a result is read")


def test_the_packed_text_is_that_of_the_file() -> None:
    packed = ast.parse(zlib.decompress(results_text()))
    assert ast.dump(packed) == ast.dump(stripped(SOURCE.read_text("utf-8"))), (
        "run noria.functions.preludes.results_text"
    )


def test_instances_with_slots_come_back(guest: Guest) -> None:
    back = guest.call(lambda: [Slotted(4)])[0]
    assert type(back) is Slotted
    assert (back.value, back.hidden(), back.peer) == (4, 5, back)


def test_subclasses_of_builtin_types_come_back(guest: Guest) -> None:
    def named() -> Names:
        names = Names(["a"])
        names.title = "letters"
        return names

    back = guest.call(named)
    assert (type(back), back, back.title) == (Names, ["a"], "letters")


def test_times_in_a_named_zone_come_back(guest: Guest) -> None:
    when = datetime.datetime(2024, 3, 31, 1, 30, tzinfo=BERLIN)
    back = guest.call(lambda time: [time, time.replace(fold=1)], when)
    assert [(one, one.tzinfo, one.fold) for one in back] == [(when, BERLIN, 0), (when, BERLIN, 1)]


def test_exceptions_and_classes_are_values(guest: Guest) -> None:
    def tried() -> tuple[BaseException, type]:
        try:
            open("/no/such/file")  # noqa: SIM115, PTH123
        except OSError as error:
            return error, Slotted
        raise AssertionError

    error, kind = guest.call(tried)
    assert (type(error), error.filename, kind) == (FileNotFoundError, "/no/such/file", Slotted)


def test_no_code_of_the_users_runs_when_a_result_is_read(guest: Guest) -> None:
    back = guest.call(Guarded)
    assert (type(back), Guarded.made) == (Guarded, 0)


def parts(main: bytes, *more: tuple[str, Any, Any]) -> bytes:
    return EXTENDED + encode((main, tuple((name, encode(one), encode(state)) for name, one, state in more)))


REFERENCE = b"\x01R\x00"


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (EXTENDED, "malformed value"),
        (EXTENDED + encode(3), "a value and its parts expected"),
        (EXTENDED + encode((b"", (1,))), "each part has a type"),
        (parts(b"\x01R\x01"), "no object 1"),
        (parts(REFERENCE, ("here:Unknown", (), {})), "no class 'here:Unknown' was sent"),
        (parts(REFERENCE, ("os:system", ("true",), {})), "no class 'os:system' was sent"),
        (parts(REFERENCE, ("builtins:print", ("x",), {})), "no class 'builtins:print' was sent"),
        (parts(REFERENCE, ("builtins:type", ("x", (), {}), {})), "instances of type cannot be sent"),
        (parts(REFERENCE, ("zoneinfo:ZoneInfo", ("../../etc/passwd",), {})), "no 'zoneinfo:ZoneInfo' can be"),
        (parts(REFERENCE, ("builtins:int", ([],), {})), "no 'builtins:int' can be made"),
        (parts(REFERENCE, ("builtins:int", 3, {})), "the content of a part is a tuple"),
        (parts(REFERENCE, ("builtins:int", (3,), {"x": 1})), "int has no attribute 'x'"),
        (parts(REFERENCE, ("builtins:ValueError", (), {1: 1})), "attributes by name expected"),
    ],
)
def test_bytes_that_are_not_a_result_are_refused(data: bytes, message: str) -> None:
    with pytest.raises(MalformedValue, match=message):
        decode_any(data, lambda name: None)


def test_a_part_that_is_made_of_itself_is_refused() -> None:
    inner = EXTENDED + encode((REFERENCE, (("builtins:tuple", b"\x01t\x01R\x00", encode({})),)))
    with pytest.raises(MalformedValue, match="no object 0"):
        decode_any(inner, lambda name: None)


@given(st.binary(max_size=60), st.sampled_from([b"", b"\x01", b"\x01t\x02b\x03\x01R\x00t\x01t\x03"]))
def test_any_bytes_are_a_value_or_refused(data: bytes, start: bytes) -> None:
    try:
        decode_any(EXTENDED + start + data, lambda name: types.SimpleNamespace)
    except MalformedValue:
        return


def plain(number: int) -> int:
    return number + 1


def opens(path: str) -> str:
    return open(path).read()  # noqa: PTH123


@pytest.mark.parametrize(("function", "needs"), [(plain, False), (opens, True), (Slotted, True)])
def test_only_functions_that_may_need_it_carry_the_text(function: Callable[..., object], needs: bool) -> None:
    assert (results_text() in capture(function).part) is needs
