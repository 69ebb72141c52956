"""Recorded stories. Each holds on Noria's code, and breaks an invariant in a variant of it."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.simulation.services.commands import Backup, Close, Deploy, Exec, Restore, Rollback, Status, TopUp
from tests.simulation.services.faults import (
    Abort,
    Before,
    Congest,
    CrashServer,
    Delay,
    Isolate,
    Load,
    LoseAnswers,
    LoseHost,
    Pause,
    ReachOnly,
    Reorganise,
    Restart,
    Stall,
)
from tests.simulation.services.scenario import SCENARIO
from tests.simulation.services.story import InSandbox
from tests.simulation.services.variants import VARIANTS

pytestmark = pytest.mark.long
CAUGHT = {
    "a_lone_host_tells_the_version": (
        "visitors widen only by --visitors",
        [
            Deploy("public"),
            Isolate("third", 90),
            Pause(15),
            Deploy("owner"),
            ReachOnly("third", 0.3),
            Deploy(),
        ],
    ),
    "silence_means_a_sandbox": (
        "every saved row is in a file",
        [Pause(5), Delay("laptop", by=11, seconds=1), Close()],
    ),
    "a_stop_lives_in_memory": (
        "every saved row is in a file",
        [
            Before("laptop", "transaction", 0, Restart("leader", 0)),
            Before("laptop", "transaction", 0, Congest(12)),
            Close(),
        ],
    ),
    "a_lost_answer_fails_a_stop": (
        "answers again",
        [Before("laptop", "TakeCopy", 0, LoseAnswers("laptop", 1, 2)), Close()],
    ),
    "an_absent_host_is_ignored": (
        "every saved row is in a file",
        [Pause(5), LoseHost("leader", "dead"), Pause(16), Close()],
    ),
    "a_copy_waits_for_all_members": ("obeys its owner again", [LoseHost("third", "full")]),
    "only_the_chain_tells_of_a_takeover": (
        "every saved row is in a file",
        [
            Pause(3),
            LoseHost("leader", "dead"),
            Pause(9),
            # The second order is the last before `close` looks for former leaders.
            Before("laptop", "TakeCopy", 1, Reorganise(5)),
            Before("laptop", "TakeCopy", 1, Congest(5)),
            Before("laptop", "TakeCopy", 1, Stall("laptop", 1)),
            Close(),
        ],
    ),
    "close_ignores_late_writes": (
        "every saved row is in a file",
        [InSandbox(), Deploy(is_broken=True), Before("laptop", "transaction", 0, Congest(6)), Close()],
    ),
    "a_repeated_close_saves_nothing": (
        "every saved row is in a file",
        [
            InSandbox(),
            Before("laptop", "transaction", 0, Congest(6)),
            Before("laptop", "receipt", 0, Abort()),
            Close(),
        ],
    ),
    "exec_compares_no_code": ("exec warns of changed code", [Deploy(is_broken=True), Exec()]),
    "a_leader_needs_no_promise": (
        "no server answers after a later one",
        [Isolate("leader", 20, sees_chain=False), Pause(20)],
    ),
    "the_fence_needs_no_promise": (
        "no server writes outside after a later one",
        [Isolate("leader", 20, sees_chain=False), Pause(20)],
    ),
    "the_fence_needs_no_consent": (
        "a host without consent moves no byte",
        [LoseHost("leader", "expelled"), Pause(14)],
    ),
    "the_fence_stays_closed": ("reaches its database again", []),
    "a_command_waits_for_no_copy": (
        "a confirmed row is never lost",
        [Exec(), Restart("leader", 15), Pause(15)],
    ),
    "a_restart_forgets_the_data": ("only a takeover loses saved rows", [Pause(5), Restart("leader", 0)]),
    "the_door_admits_all_members": ("visitors widen only by --visitors", [Deploy("owner"), Pause(4)]),
    "an_expelled_host_is_trusted": (
        "an expelled host gets no new chunk",
        [LoseHost("third", "expelled"), Pause(14), Deploy()],
    ),
    "a_leader_always_says_running": (
        'status says "running"',
        [Before("laptop", "transaction", 0, Abort()), Close(), Status()],
    ),
    "a_host_charges_twice": ("hosts get only what they have earned", [Pause(3)]),
    "a_takeover_forgets_the_use": (
        "use stays within the allowance",
        [Load(8), Pause(10), Restart("leader", 15), Pause(24)],
    ),
    "any_version_counts_as_serving": (
        "the version serves that a command has named",
        [Deploy(is_broken=True)],
    ),
    "an_installed_version_is_denied": ('"nothing has changed" is true', [CrashServer(), Deploy()]),
    "a_repeated_order_has_a_new_id": (
        "exec runs once",
        [Before("laptop", "Exec", 0, LoseAnswers("laptop", 1, 2)), Exec()],
    ),
    "unknown_visitors_are_the_default": (
        "visitors widen only by --visitors",
        [Deploy("owner"), Backup(), Before("laptop", "transaction", 1, Abort()), Restore(), Deploy()],
    ),
    "a_restore_stops_no_writes": (
        "every saved row is in a file",
        [InSandbox(), Backup(), Before("laptop", "transaction", 0, Congest(6)), Restore()],
    ),
    "a_backup_takes_no_copy": ("a backup without a warning is fresh", [Pause(5), Backup()]),
    "close_always_warns": (
        "without a fault, no command fails or warns",
        [Backup(), Deploy("owner"), Pause(3), Rollback(), Status(), Restore(), Close(), Restore()],
    ),
    "a_top_up_goes_astray": ("all balances add up", [TopUp()]),
    "a_top_up_pays_twice": ("commands lock what they name", [TopUp()]),
    "no_refund_is_sent": ("close refunds the rest", []),
}
"""For each variant, some words of the invariant that catches it, and the story."""
STORIES = {repr(CAUGHT[variant][1]): variant for variant in VARIANTS}
"""One variant for each story, because some share theirs."""


@pytest.mark.parametrize("variant", STORIES.values())
def test_noria_passes_the_story_that_catches(variant):
    outcome = SCENARIO.run(1, CAUGHT[variant][1])
    assert not outcome.invariant, str(outcome)


@pytest.mark.soak
@pytest.mark.parametrize("variant", VARIANTS)
def test_an_invariant_catches(variant):
    invariant, steps = CAUGHT[variant]
    outcome = SCENARIO.run(1, steps, variant)
    assert invariant in outcome.invariant, str(outcome)


def test_a_seed_decides_the_whole_story():
    steps = [LoseAnswers("leader", 0.2, 10), Restart("second", 1), Exec()]
    first, other, again = (SCENARIO.run(seed, steps).trace for seed in (1, 2, 1))
    assert first == again != other
    # Each thread has a server process of its own.
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(SCENARIO.run, 1, steps).result().trace == first
