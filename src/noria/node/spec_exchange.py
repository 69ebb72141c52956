"""Sends a node's specification to peers, so that operators can compare their forks (protocol 8).

The request needs no status, so it also works between nodes whose rules already differ.
"""

from __future__ import annotations

from dataclasses import replace

from noria.execution.spec.chain_spec import ChainSpec, SpecError
from noria.network.errors import Refusal
from noria.network.messages import SPEC_BYTES_MAX
from noria.network.peers import PeerId
from noria.network.topics import Topics
from noria.network.transport import Request, TransportProtocol


def serve_spec(transport: TransportProtocol, topics: Topics, spec: ChainSpec) -> None:
    """Start answering requests for the specification."""
    data = spec.to_json()

    async def answer(_: Request) -> bytes:
        if len(data) > SPEC_BYTES_MAX:
            raise Refusal("the specification is too large to send")
        return data

    transport.serve(topics.spec, answer)


async def ask_spec(transport: TransportProtocol, topics: Topics, peer: PeerId, own: ChainSpec) -> ChainSpec:
    """Return a peer's specification of the chain `own`, or raise `TransportError` or `SpecError`."""
    spec = ChainSpec.from_json(await transport.request(peer, topics.spec, b""), is_stored=True)
    if not spec.is_same_chain(own):
        raise SpecError("it belongs to another chain")
    # A schedule that is taken over from a peer must not change which programs this node needs.
    return replace(spec, reporter_programs=own.reporter_programs)
