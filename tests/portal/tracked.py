"""Read access to the chains of the contracts' tests, with a node's limits."""

import asyncio

from noria.account.providers.node_errors import CallFailed
from noria.bindings.access import ChainAccessError, Head
from noria.bindings.access_json import decode_log
from noria.node.explorer.reader import LOGS
from noria.portal.tracking import locate


class Reader:
    """`oldest` is the first block that the node keeps, and `span` the most blocks of one query."""

    def __init__(self, chain, oldest=0, span=10**9) -> None:
        self.chain, self.oldest, self.span, self.chain_id = chain, oldest, span, chain.chain_id

    def headers(self) -> list:
        engine = self.chain.engine
        found = [engine.header(getattr(self.chain, "tip", engine.head.hash))]
        while found[-1].number:
            found.append(engine.header(found[-1].parent_hash))
        return found[::-1]

    async def head(self) -> Head:
        header = self.headers()[-1]
        return Head(header.number, header.hash, header.timestamp, header.next_base_fee())

    async def call(self, to, data) -> bytes:
        return await self.chain.call(to, data)

    async def logs(self, addresses, topics, first, last) -> list:
        if first < self.oldest:
            raise CallFailed("eth_getLogs", 4444, f"pruned: this node keeps blocks from {self.oldest}", None)
        if last - first >= self.span:
            raise ChainAccessError("the range is too long")
        hashes = [each.hash for each in self.headers()[first : last + 1]]
        return list(
            map(decode_log, LOGS.decode(self.chain.engine.logs_json(hashes, addresses, topics, 10_000)))
        )


def track(id, world, *children, **limits):
    """Locate an id with these chains. The limits apply to the main chain's node."""
    return asyncio.run(
        locate(id, {0: Reader(world, **limits)} | {each.number: Reader(each) for each in children})
    )
