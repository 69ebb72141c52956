"""The hub proves blocks with letters, and children from before the fork ``applications`` go on."""

import pytest

from noria.bindings.portal.letters import MESSAGE_BYTES_MAX
from noria.bindings.portal.views import LetterState
from noria.childchain.genesis import FIRST_GENESIS, GUARDED_GENESIS
from noria.childchain.hub import views
from noria.childchain.hub.events import Proven
from noria.childchain.hub.limits import RATE_MAX
from noria.childchain.rules import MAX_ROOM
from noria.execution.spec.forks import APPLICATIONS, FORKS_AT_GENESIS
from noria.execution.system_contracts import EXECUTE_PRECOMPILE
from tests.childchain.engine.harness import ALICE, account, framed, letter, open_child
from tests.childchain.hub.world import World, call, refused
from tests.childchain.parent import GENESIS_TIME
from tests.contracts.portal import world as portal

pytestmark = pytest.mark.slow

BEFORE = FORKS_AT_GENESIS[: FORKS_AT_GENESIS.index((APPLICATIONS, 0))]
LATER = (*BEFORE, (APPLICATIONS, GENESIS_TIME + 100))


@pytest.mark.long
@pytest.mark.parametrize(("size", "count"), [(0, 15), (MESSAGE_BYTES_MAX, 12)])
def test_a_full_block_of_letters_is_proven_and_escaped(tmp_path, size, count):
    with portal.World(tmp_path) as world:
        child = world.start()
        letters = [world.message(1, ALICE, b"\xff" * size) for _ in range(2 * count + 1)]
        posted = child.commit()
        assert (len(posted.blocks[0].entries), posted.blocks[0].work) == (count, 40_000 * count)
        child.challenge(posted)
        assert isinstance(child.prove(posted), Proven)
        child.halt()
        child.settle()
        world.mine(31 * 86_400)
        escaped = child.escape()
        assert len(child.proof(escaped)) <= escaped.blocks[0].proof_bytes < MAX_ROOM // 2
        states = [child.status(each).state for each in letters]
        assert states == [LetterState.WAITING] * 2 * count + [LetterState.UNKNOWN]


@pytest.mark.parametrize(
    ("rate", "genesis"), [(None, FIRST_GENESIS), (RATE_MAX, GUARDED_GENESIS)], ids=["first", "guarded"]
)
def test_an_old_child_proves_its_blocks_after_the_fork(tmp_path, rate, genesis):
    with World(tmp_path, forks=LATER) as world:
        child = world.create(rate=rate)
        child.deposit()
        early = child.commit()
        child.challenge(early)
        assert (world.read(views.has_applications), world.read(views.has_portal, 1)) == (False, None)
        world.mine(100)
        assert (world.read(views.has_applications), world.read(views.has_portal, 1)) == (True, False)
        assert world.read(views.read_genesis, 1) == genesis == child.engine.genesis_hash
        child.force(child.withdrawal())
        late = child.commit()
        child.challenge(late)
        assert [type(child.prove(each)) for each in (early, late)] == [Proven, Proven]
        child.halt()
        child.settle()
        child.force(child.withdrawal())
        assert len(child.escape().blocks[0].executed.transaction_hashes) == 1


def test_the_fork_lets_execute_take_letters(tmp_path):
    with World(tmp_path, forks=LATER) as world, open_child({portal.PORTAL: account(b"\0")}) as child:
        block = child.build([letter(b"hello")])
        data = framed(child.proof(block).rlp())
        with refused(None):
            call(world.engine, world.mine(99).hash, EXECUTE_PRECOMPILE, data)
        assert call(world.engine, world.mine().hash, EXECUTE_PRECOMPILE, data)[:32] == block.header.hash
