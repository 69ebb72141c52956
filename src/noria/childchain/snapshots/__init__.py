"""Snapshots, with which a replica begins after a final batch instead of executing the history.

Every node of a child serves them over its RPC (``server.py``), and none is trusted (``sources.py``).
``download.py`` fetches the parts in this order, and checks each against the one before:

1. An *offer* names a final batch of the hub, and carries its last block (``offers.py``).
2. That block's state comes through the code of fast sync, `noria.network.state`.
3. Open requests and failed local letters must match `Portal`'s storage, and be complete (``preimages.py``).
4. The outbox's messages must match `Gateway`'s root, and the letters their messages (``outbox.py``). A
   customer takes only the tree of a long outbox (``prefixes.py``), and then its messages (``account.py``).

Invariants:

- A snapshot cannot reveal a false block before it. It does reveal a false final outbox root.
- A stranger's rows in a server's tables never make one turn of that server longer.
- A replica never jumps over a false block that it has found, and never forgets a false root.
- The state grows in a store of its own, which replaces the replica's in one transaction. Until then, an
  interrupted download can continue, or the replica can execute the history after all.
"""
