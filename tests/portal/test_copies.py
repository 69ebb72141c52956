"""A false child copies the id of an honest message, which the relayer and the commands must still find."""

from dataclasses import replace

import pytest

from noria.bindings.portal import calls, views
from noria.bindings.portal.views import LetterState
from noria.childchain.client.errors import ChildError
from noria.childchain.client.names import KnownChild
from noria.portal.client import delivery, search
from noria.portal.client.delivery import deliver
from noria.primitives.errors import OperationError
from noria.primitives.types import GWEI
from tests.childchain.client.shop import PromptFollower
from tests.childchain.operator.shop import serving
from tests.childchain.parent import KEYS
from tests.portal.farm import BUDGET, HUB, STRANGER, open_farm
from tests.portal.outbox import Outbox

pytestmark = pytest.mark.long


@pytest.fixture
async def farm(tmp_path, monkeypatch):
    monkeypatch.setattr("noria.childchain.client.session.Follower", PromptFollower)
    monkeypatch.setattr("noria.portal.copies.HASHES_MAX", 1_000)
    monkeypatch.setattr("noria.portal.tracking.COPIES_MAX", 3)
    async with open_farm(tmp_path, replace(HUB, window_seconds=20)) as opened:
        yield opened


@pytest.fixture
async def child(farm):
    return await farm.child(price=10 * GWEI)


@pytest.fixture
async def neighbour(farm, child):
    return await Outbox.create(farm, KEYS[3])


@pytest.fixture
async def liar(farm, neighbour):
    return await Outbox.create(farm, STRANGER)


async def forward(farm, *letters):
    for letter in letters:
        await farm.send(calls.deliver_call(letter), BUDGET, key=STRANGER)


async def state(child, letter):
    return (await views.read_status(child.access, letter.source, letter.hash)).state


async def copies_of(letter, fault, child, liar, neighbour):
    copy = replace(letter, source=liar.number)
    if fault == "unpaid gas":
        return [replace(copy, gas=1_500_000)]
    if fault == "fits no block":
        return [replace(copy, recipient=await child.install_heavy())]
    if fault == "another inbox":
        return [replace(copy, target=neighbour.number)]
    return [replace(copy, gas=0, data=bytes([number])) for number in range(4)]


@pytest.mark.parametrize(
    ("fault", "is_first", "restarts"),
    [
        ("unpaid gas", True, True),
        ("fits no block", True, False),
        ("another inbox", True, False),
        ("many", False, False),
    ],
)
async def test_no_copy_hides_a_message_from_the_relayer(
    farm, child, neighbour, liar, fault, is_first, restarts
):
    """Attack: a false child copies an id, to hide an honest message.

    The relayer follows a forwarded message by its hash. The commands carry only what is shown to own the id.
    """
    letter = neighbour.letter(child.number, child.client)
    copies = await copies_of(letter, fault, child, liar, neighbour)
    await neighbour.release(letter)
    await liar.release(*copies)
    await forward(farm, *([*copies, letter] if is_first else [letter, *copies]))
    if restarts:
        await child.kill()
        await child.start(price=10 * GWEI)
    await farm.rounds()
    assert await state(child, letter) == LetterState.DONE
    assert len(await child.callbacks()) == 1
    assert (await farm.status(letter.id)).letter == letter


async def test_deliver_carries_the_true_message_and_a_copy_only_by_its_hash(farm, child, neighbour, liar):
    child.relayer = None
    letter = neighbour.letter(child.number, child.client, counter=300)
    copy = replace(letter, source=liar.number, data=b"forged")
    await neighbour.release(letter)
    await liar.release(copy)
    await forward(farm, copy)
    user = await child.user(key=KEYS[4])
    with pytest.raises(ChildError, match=f"--hash 0x{copy.hash.hex()}.* from child {liar.number}"):
        await deliver(user, letter.id, forced=True)
    await forward(farm, letter)
    assert (await deliver(user, letter.id, forced=True)).letter == letter
    assert [await state(child, each) for each in (letter, copy)] == [LetterState.DONE, LetterState.WAITING]
    assert (await deliver(user, letter.id, forced=True, letter_hash=copy.hash)).is_done
    assert await state(child, copy) == LetterState.DONE


async def test_deliver_waits_for_the_block_of_a_message_whose_copy_has_arrived(farm, child, liar):
    copy = replace(liar.letter(0, farm.client), id=Outbox.letter(child, 0, farm.client).id, data=b"forged")
    await liar.release(copy)
    await forward(farm, copy)
    await farm.round()
    written = await child.message(farm)
    assert written.id == copy.id
    status = await deliver(await child.user(), written.id, forced=True)
    assert (status.is_done, status.letter) == (True, written.letter)


async def test_a_search_lists_doubtful_letters_and_asks_the_known_children(farm, child, liar, monkeypatch):
    written = await child.message(farm)
    copy = replace(written.letter, source=liar.number, target=child.number)
    copies = [copy, replace(copy, data=b"forged")]
    await liar.release(*copies)
    await forward(farm, *copies)
    known, warnings = [], []
    for module in (search, delivery):
        monkeypatch.setattr(module, "known_children", lambda _: known)
    found = await search.search(farm.access, written.id, None, warnings.append)
    assert [(each.letter, each.fields()["proven"]) for each in found] == [(each, False) for each in copies]
    assert "may have copied the id" in found[0].reason
    assert "--child" in str(*warnings)
    with pytest.raises(OperationError, match="several letters"):
        await delivery.child_concerned(farm.access, written.id)
    async with serving(child.node) as rpc:
        known.append(KnownChild(farm.access.genesis_root, child.number, "farm", rpc.url))
        [status] = await search.search(farm.access, written.id, None, warnings.append)
    assert (status.letter, status.is_proven, len(warnings)) == (written.letter, True, 1)
    assert await delivery.child_concerned(farm.access, written.id) == child.number


async def test_the_relayer_delivers_again_if_the_main_chain_drops_a_strangers_delivery(farm, child):
    """Attack: a stranger delivers a message, and a reorganisation drops that delivery.

    The relayer looks again at what it has recently finished.
    """
    written = await child.message(farm)
    await farm.rounds(3)
    await farm.parent.advance(4 * 3_600)
    await child.message(farm, 1)
    await farm.until(written.id, "arrived")
    fork = farm.parent.chain.head
    await forward(farm, written.letter)
    await farm.rounds(3)
    await farm.parent.revert_to(fork.hash)
    await farm.until(written.id)
