"""A client without a node: it asks any nodes, and verifies their answers (``docs/guide/light-client.md``).

A requester should neither have to store the chain nor trust a stranger's node. It trusts only the network's
*folder*, which has the chain's specification, some peers and perhaps a checkpoint. An *anchor* is a final
checkpoint with its miners, and a *step* proves a later anchor from an earlier one. A *confirmed* block is one
that a third of the miners' weight cannot have forged. This client's head is the newest confirmed block, so it
trails the nodes' heads.

`LightAccess` (`access.py`) offers the interface of an RPC connection. `folder.py` reads the folder, and
`nodes.py` keeps a few nodes connected. `tracker.py` follows steps to the last anchor, and then the headers
after it. `reads.py` checks state, calls and receipts against these headers, and keeps the
parts of their proofs. `transactions.py` sends transactions and proves their fate, `sender.py` explains slow
confirmation. `splits.py` notices that a group has left the last anchor's
chain.

Invariants:

- Every value that decides a result or a payment is proven. Events, tips and addresses are only hints.
- The one exception is a group without finality, in which a named node's head counts (`belief.py`).
- A node is named and banned only for an answer that no honest node can give. A slow or useless one is quietly
  replaced.
- A transaction counts as refused only with proof, because its sender would otherwise pay again.

Everything runs on the event loop that opened the access. Proofs are checked in worker threads.
"""
