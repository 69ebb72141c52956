"""Recorded stories. Each holds, and breaks its invariant under a variant."""

import pytest

from tests.simulation.hosting.scenario import SCENARIO
from tests.simulation.hosting.stage import FREE, SHOP
from tests.simulation.hosting.steps import (
    Ask,
    BaseFee,
    Call,
    Command,
    HostileHosts,
    Pause,
    Reorganise,
    Show,
    StallFinality,
)
from tests.simulation.hosting.stranger import CONTRACT_ROLE

OPEN = Call(("open",), FREE)
DRAWN = [Pause(3), Call(("assign",), FREE), Pause(2)]
DEPLOYED = [StallFinality(20), Command("deploy", FREE), Pause(9)]
STORIES = {
    "a malformed head": (
        "joining_checks_nothing",
        "no InvalidVersion escapes",
        [OPEN, *DRAWN, Call(("change",), FREE), Pause(2), Show(FREE, update=1)],
    ),
    "dismissed hosts collect under the new lease": (
        "the_chain_lacks_the_fork",
        "the honest owner is served",
        [HostileHosts(2), Command("reset", SHOP), Pause(6), Call(("collect",), SHOP, arguments=4)],
    ),
    "a stranger takes the name and asks for the code": (
        "a_store_follows_its_name",
        "only its owner gets an application's data",
        [*DEPLOYED, Reorganise(20, OPEN), *DRAWN, *(Ask(FREE, host) for host in range(3))],
    ),
    "a stranger takes the name before a top-up returns": (
        "the_chain_lacks_the_fork",
        "an owner's money reaches no stranger",
        [*DEPLOYED, Command("top_up", FREE), Pause(2), Reorganise(20, OPEN), Pause(2)],
    ),
    "an owner sends a long update": (
        "updates_have_any_length",
        "every store opens again",
        [Call(("open",), FREE, arguments=4), *DRAWN, Pause(2), Ask(FREE, request=5), Pause(1)],
    ),
    "an owner closes while gas is dear": (
        "hosts_ignore_the_price_of_gas",
        "a host collects at no loss",
        [
            Call(("open",), FREE, arguments=3),
            *DRAWN,
            Pause(7),
            BaseFee(10**11),
            Pause(2),
            Call(("close",), FREE),
            Pause(3),
        ],
    ),
    "an owner refuses its refund": (
        "refused_refunds_are_not_shown",
        "the contract holds what it owes",
        [
            Call(("open",), FREE, CONTRACT_ROLE),
            Call(("reply",), FREE),
            Pause(1),
            Call(("close",), FREE),
            Pause(15),
            Call(("refund",), FREE),
        ],
    ),
    "nothing happens": ("hosts_never_collect", "an honest host gets its rent", []),
}
SHOWN_FASTER = {
    "a malformed head",
    "a stranger takes the name and asks for the code",
    "a stranger takes the name before a top-up returns",
    "an owner sends a long update",
    "an owner closes while gas is dear",
    "an owner refuses its refund",
    "nothing happens",
}
"""The tests in ``tests/hosting`` show the same rules of the product."""


@pytest.mark.long
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.soak if name in SHOWN_FASTER else ()) for name in STORIES]
)
def test_a_story_holds_and_its_invariant_catches_a_variant(name):
    variant, invariant, steps = STORIES[name]
    outcome = SCENARIO.run(1, steps)
    assert not outcome.invariant, str(outcome)
    outcome = SCENARIO.run(1, steps, variant)
    assert outcome.invariant == invariant, str(outcome)


def test_every_variant_has_a_story():
    assert {each[0] for each in STORIES.values()} == SCENARIO.variants.keys()
