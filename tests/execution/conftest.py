"""The chain fixtures that these tests share with ``tests/chain``."""

from tests.chain.conftest import automining, chain, make_chain, wall

__all__ = ["automining", "chain", "make_chain", "wall"]
