"""What `test_fork_choice.py` shares with other tests."""

from dataclasses import replace

from noria.consensus.fork_choice import BlockNode, genesis_node
from noria.consensus.votes.messages import Checkpoint
from noria.primitives.types import Hash32

Tree = dict[Hash32, BlockNode]


def root(name: str) -> Hash32:
    return Hash32(name.encode().ljust(32, b"\0"))


GENESIS = genesis_node(root("g"))
FINAL = Checkpoint(0, root("g"))


def grow(tree: Tree, *names: str, on: str, slot: int | None = None, tie: int = 128) -> None:
    """Add blocks in a line."""
    for name in names:
        parent = tree[root(on)]
        tree[root(name)] = BlockNode(
            root(name),
            parent.root,
            parent.slot + 1 if slot is None else slot,
            parent.height + 1,
            Hash32(bytes([tie]) * 32),
            parent.justified,
            parent.finalised,
        )
        on, slot = name, None


def set_checkpoints(
    tree: Tree, name: str, *, justified: tuple[int, str] | None = None, final: tuple[int, str] | None = None
) -> None:
    """Set a block's justified or final checkpoint."""
    node = tree[root(name)]
    if justified:
        node = replace(node, justified=Checkpoint(justified[0], root(justified[1])))
    if final:
        node = replace(node, finalised=Checkpoint(final[0], root(final[1])))
    tree[root(name)] = node
