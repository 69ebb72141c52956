"""Merkle trees, and the bindings' handling of a lying node."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.bindings.access import EventLog
from noria.bindings.views import UndecodableReturnData
from noria.childchain.hub import calls, events, periods, views
from noria.childchain.messages import MerkleTree
from noria.execution.contract import Gateway
from noria.execution.spec.hub_parameters import LOCAL_HUB
from noria.execution.system_contracts import CHAIN_HUB, GATEWAY
from noria.primitives.hashes import keccak256
from noria.primitives.types import NOR, ZERO_HASH
from tests.childchain.hub.world import ALICE, BOND, FALSE, OPERATOR, RECIPIENT


def root_from_path(node, index, path):
    for height, sibling in enumerate(path):
        node = keccak256(sibling + node if index >> height & 1 else node + sibling)
    return node


@pytest.mark.long
@given(st.lists(st.binary(min_size=32, max_size=32), max_size=16), st.integers(0, 16))
def test_a_tree_of_any_size_has_the_root_and_paths_of_a_padded_one(leaves, count):
    count = min(count, len(leaves))
    tree = MerkleTree(4, leaves[:count])
    level = leaves[:count] + [ZERO_HASH] * (16 - count)
    while len(level) > 1:
        level = [keccak256(level[i] + level[i + 1]) for i in range(0, len(level), 2)]
    assert tree.root() == level[0]
    assert all(root_from_path(leaves[i], i, tree.path(i)) == level[0] for i in range(count))
    for _ in range(16 - count):
        tree.append(FALSE)
    assert tree.root() == MerkleTree(4, leaves[:count] + [FALSE] * (16 - count)).root()


@pytest.mark.parametrize(("method", "argument"), [("append", FALSE), ("path", 2), ("path", -1)])
def test_positions_outside_a_tree_are_refused(method, argument):
    with pytest.raises(ValueError, match="lea"):
        getattr(MerkleTree(1, [FALSE, FALSE]), method)(argument)


@pytest.mark.long
@given(st.lists(st.sampled_from([0, 1, 2, 352, 576, 2**64, 2**256 - 1]), max_size=24), st.integers(0, 3))
def test_any_log_decodes_or_is_ignored(words, indexed):
    data = b"".join(word.to_bytes(32) for word in words)
    for kind in events.HubEvent.__args__:
        log = EventLog(CHAIN_HUB, (events.topic_of(kind), *[ZERO_HASH] * indexed), data, 1, FALSE)
        assert isinstance(events.decode_event(log), kind | None)
        assert events.decode_event(replace(log, address=RECIPIENT)) is None
    log = EventLog(GATEWAY, (Gateway.topic("Sent"), *[ZERO_HASH] * indexed), data, 1, FALSE)
    assert (events.decode_message(log) is not None) == (indexed == 3 and len(words) >= 2)
    assert events.decode_message(replace(log, address=RECIPIENT)) is None


@pytest.mark.parametrize("answer", [b"\1", bytes(7 * 32)], ids=["short", "out of bounds"])
async def test_an_invalid_answer_is_named(answer):
    async def reply(to, data):
        return answer

    with pytest.raises(UndecodableReturnData, match="another node"):
        await views.read_parameters(SimpleNamespace(call=reply))


async def test_the_bindings_work_through_a_nodes_access(parent):
    before = parent.chain.head.hash
    assert await parent.transact(OPERATOR, calls.create_call(), BOND) == [
        events.Created(1, OPERATOR.address, BOND)
    ]
    [queued] = await parent.transact(ALICE, calls.force_call(1, b"junk", 2_000), NOR)
    await parent.pass_deadline(periods.halt_start(LOCAL_HUB, queued.entry.time, queued.number))
    [halted] = await parent.transact(ALICE, calls.halt_call(1))
    topics = [[events.topic_of(events.Halted)], [events.child_topic(1)]]
    found = await parent.access.logs([CHAIN_HUB], topics, 0, await parent.access.finalised_number())
    assert list(map(events.decode_event, found)) == [halted]
    await parent.revert_to(before)
    assert await views.read_child(parent.access, 1) is None
