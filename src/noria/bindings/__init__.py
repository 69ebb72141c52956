"""Access to a chain, and the system contracts' calls, views and events as typed Python.

Miners, requesters and commands all read the same contracts and send transactions, but reach the chain in
different ways: in their own process, over JSON-RPC, or as a light client that verifies proofs. This package
gives them one interface, `ChainAccess`, and builds everything else on it.

A *call* is the encoded data of a transaction, and a *view* reads a contract at the head. A *reorganisation*
can undo any block that is not *final*. A *fork* is a named change of the rules, such as ``wages``. Readers
detect one by trying a view that it adds. A *child* is a chain whose money the main chain holds.

- `access` defines the interface, its optional extensions and its errors. `execution_access` implements it for
  a chain in this process, and `access_json` converts Ethereum's JSON.
- `lost_branches` tells whether a chain is a group's, where a reorganisation can undo days.
- `views`, `logs` and `trials` read contracts. `following` acts on each new block, and `finality` tells when a
  fact can no longer be undone.
- `transactions` signs one transaction. `sending` gets it into a block: it allocates the nonce, raises the
  fee, and resends what a node has dropped. `unblocking_sender` also cancels stuck transactions.
- `market`, `court` and `portal` bind their contracts. `miner_list`, `members`, `retirement` and
  `attestation_registry` bind the registries of miners, members and enclaves.
- `typed_data` has the digests that the contracts, miners and requesters must compute alike.

Invariants:

- A node's answers are untrusted. One that does not decode raises a `ChainAccessError`, whose `is_final` says
  whether a retry can help.
- A call names no block, so two reads can see different blocks or branches. Code that combines reads checks
  that they fit together.
- All versions of a transaction share one nonce, so at most one of them runs.

The coroutines run on the caller's event loop. `ExecutionAccess` reads the engine's state in another thread.
"""
