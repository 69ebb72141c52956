"""The fork that installs the hub, and its parameters in a specification."""

import json
from dataclasses import replace

import pytest

from noria.childchain.hub import views
from noria.execution.hub_parameters import GROUP_HUB, MAIN_HUB
from noria.execution.spec import ChainSpec, SpecError
from noria.primitives.types import NOR
from tests.childchain.hub.world import World
from tests.childchain.parent import GENESIS_TIME, parent_spec

BEFORE = (("enclaves", 0),)
LATER = (*BEFORE, ("children", GENESIS_TIME + 10))


def edited(**fields):
    return ChainSpec.from_json(json.dumps(json.loads(parent_spec().to_json()) | fields).encode())


def test_a_running_chain_gets_the_hub_and_keeps_its_genesis(tmp_path):
    with World(tmp_path, MAIN_HUB, forks=BEFORE) as world:
        old = world.mine(9).hash
    with World(tmp_path, GROUP_HUB, forks=LATER) as world:
        assert (world.engine.head.hash, world.read(views.has_hub)) == (old, False)
        with pytest.raises(views.NoHub, match="fork children"):
            world.read(views.read_count)
        world.create().commit()
        assert world.read(views.read_parameters) == GROUP_HUB
    assert parent_spec(MAIN_HUB, forks=BEFORE).is_same_chain(parent_spec(GROUP_HUB, forks=LATER))
    assert not parent_spec(MAIN_HUB).is_same_chain(parent_spec(GROUP_HUB))


def test_a_file_names_only_values_that_differ_from_the_main_networks():
    values = {"window_seconds": 5, "cap_wei": "7 NOR"}
    assert edited(hub=values).hub == replace(MAIN_HUB, window_seconds=5, cap_wei=7 * NOR)
    assert json.loads(edited(hub=values).to_json())["hub"] == values
    assert "hub" not in json.loads(edited(hub={}).to_json())


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"hub": {"window": 5}}, "'window' is not among"),
        ({"hub": {"window_seconds": 0}}, "hub.window_seconds: 0 is not between"),
        ({"hub": {"force_seconds": True}}, "not an integer"),
        ({"hub": {"cap_wei": "5"}}, "hub.cap_wei: '5' needs"),
        ({"hub": {"cap_wei": 2**100}}, "not between"),
        ({"forks": dict(BEFORE)}, "hub: needs the fork children"),
        ({"forks": {"children": 0}}, "builds on enclaves"),
        ({"gas_limit": 2**24 - 1}, "too low for the proof"),
    ],
)
def test_a_bad_field_is_named(fields, message):
    with pytest.raises(SpecError, match=message):
        edited(**fields)
