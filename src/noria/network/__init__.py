"""The peer-to-peer layer: gossip, requests, blob transfer and peer management (protocol 8).

This package moves bytes between untrusted peers, and defines the messages for finding them. It holds no
chain: `noria.node` supplies the validators and handlers. Nodes, light clients and requesters all use it.

A *topic* carries gossip, which a node forwards only after its validator has accepted it. A *protocol* carries
one request and its response. The *swarm* is the libp2p implementation in Rust. A peer's *score* falls when it
misbehaves, until it is banned. An *outbound* peer is one that this node has dialled.

- The transport: ``transport.py`` wraps the swarm for asyncio, with the limits in ``config.py``. ``topics.py``
  names a chain's topics and protocols, and ``messages.py`` encodes statuses and requests for blocks.
- ``releases.py`` learns which release of Noria a peer runs.
- Finding peers and miners: ``discovery/`` trades lists of peers, and the miners' signed addresses.
- Large files: ``blobs.py`` serves them in verifiable pieces, and ``blob_transfer.py`` downloads them.
  ``pacing.py`` fits long transfers to slow lines. ``state/`` transfers the state of a block.
- Joining a chain: ``joining/`` reads a public network's signed file, chooses a checkpoint to trust, and
  advances it.

Invariants:

- Every topic and protocol has a size limit, and every wait for a peer has a time limit.
- A decoder returns a valid value or raises `InvalidMessage`. A handler refuses a request with `Refusal`.
- Anybody can connect and can create peer ids, so inbound peers may all belong to one attacker.

The swarm runs on its own threads. Call a `Transport` only from the event loop that started it, on which it
also runs validators and handlers. ``docs/internals/design.md`` explains the design, and gives the framing of
messages.
"""
