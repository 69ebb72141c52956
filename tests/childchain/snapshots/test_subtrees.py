"""An outbox that has only the roots of subtrees for some of its messages."""

import sqlite3
from contextlib import closing

from hypothesis import given
from hypothesis import strategies as st

from noria.childchain.messages import OUTBOX_DEPTH, MerkleTree, Message
from noria.childchain.replica.outbox import Outbox, subtrees
from noria.childchain.replica.schema import MIGRATIONS
from noria.primitives.disk.databases import run_script

MESSAGES = [Message(index, bytes(20), 0, bytes(20), 1) for index in range(70)]


@given(st.lists(st.integers(0, len(MESSAGES)), min_size=4, max_size=4).map(sorted), st.integers(0))
def test_a_proven_message_has_its_path_in_every_later_tree(counts, choice):
    known, skipped, executed, last = counts
    with closing(sqlite3.connect(":memory:")) as first, closing(sqlite3.connect(":memory:")) as second:
        for database in (first, second):
            run_script(database, MIGRATIONS[1])
        whole, sparse = Outbox(first), Outbox(second)
        for each in MESSAGES:
            whole.put(each)
        for stored, left_out in (
            (range(known), range(known, skipped)),
            (range(skipped, executed), range(executed, last)),
        ):
            for index in stored:
                sparse.put(MESSAGES[index])
            for place in subtrees(left_out):
                sparse.put_subtree(*place, whole.node(*place, last))
        index = choice % max(last, 1)
        sparse.put_proven(MESSAGES[index], whole.path(index, last), last)
        for count in counts:
            tree = MerkleTree(OUTBOX_DEPTH, (each.leaf for each in MESSAGES[:count]))
            assert sparse.root(count) == tree.root()
            assert index >= count or sparse.path(index, count) == tree.path(index)
