"""A unit that hashes its input late has the ids of an ordinary one."""

import pytest

from noria.jail.protocol.calls import PROGRAM
from noria.market.requester.units import Part, WorkUnit
from noria.native.joining import own_unit
from noria.native.joining.own_unit import LATE_BYTES_MAX, LateHashedUnit, joinable_unit_type

PARTS = Part(b"header", None), Part(bytes(400_000), None), Part(b"arguments", None)


def unit_of(unit_type):
    return unit_type(PROGRAM, PARTS, 1000, on_result=print, on_error=print)


@pytest.mark.parametrize("name", ["unit_id", "input_id", "input_bytes", "parts", "fuel_limit"])
def test_a_late_unit_equals_an_ordinary_one_also_under_a_new_limit(name):
    assert getattr(unit_of(LateHashedUnit), name) == getattr(unit_of(WorkUnit), name)
    late, ordinary = unit_of(LateHashedUnit), unit_of(WorkUnit)
    late.limit_to(2000)
    ordinary.limit_to(2000)
    assert getattr(late, name) == getattr(ordinary, name)


def test_the_input_is_hashed_once_and_only_on_demand(monkeypatch):
    hashed = []
    input_id = own_unit.input_id
    monkeypatch.setattr(own_unit, "input_id", lambda parts: hashed.append(parts) or input_id(parts))
    unit = unit_of(joinable_unit_type(PARTS))
    assert not hasattr(unit, "other")
    assert not hashed
    assert unit.unit_id != unit.input_id
    assert hashed == [PARTS]


def test_a_large_input_is_hashed_at_once():
    assert joinable_unit_type((Part(bytes(LATE_BYTES_MAX + 1), None),)) is WorkUnit
