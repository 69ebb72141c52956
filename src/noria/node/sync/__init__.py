"""Fetches blocks, inputs and state from peers, and serves them (protocol 8).

Gossip delivers new blocks. This package gets those that a node has missed, because it is new, was away or is
on another branch. Peers report their heads in a *status*, which is only a claim. A peer in *backoff* has
failed recently, and range sync skips it for a while.

`Sync` (``service.py``) asks each peer for its status, and records it in ``peer_heads.py``. It then uses:

- ``ranges.py`` if a peer is several blocks ahead or on an unknown branch. It requests *chunks* of consecutive
  blocks by height, and imports them in shorter *segments*.
- ``block_lookup.py`` if a received block lacks its parent. It requests single blocks by root.
- ``input_transfer.py`` if a block's certificate has a large input. There, a chunk is a part of that input.

A new node does not replay the whole chain. ``checkpoint/`` proves a recent final checkpoint, and ``state/``
transfers its state and the history of child chains. ``block_server.py``, ``step_service.py`` and
``light_server.py`` answer other nodes and light clients. ``peer_clocks.py`` compares the clocks in the
statuses with the local one, and ``splits.py`` their final checkpoints, through ``final_chains.py``.
``long_absence.py`` notices that a group's member must start at a checkpoint again.

Invariants:

- Every block after the node's first checkpoint passes full validation, whoever has sent it.
- A peer is penalised only for invalid data, or for not delivering what it has advertised
  (``peer_penalties.py``). A failure that may be local, such as a wrong clock, only causes a backoff.
- Peers take turns, so that one which claims a high head cannot hide another's branch.

All services are tasks of the node's event loop. They read the stores and verify proofs in threads.
``docs/internals/design.md`` explains the design.
"""
