"""The consensus chain: block import, fork choice, finality, certificate checks and validator duties.

`noria.consensus` states the rules as pure functions. This package applies them over time: it keeps the
blocks, reads the clock and signs (protocol 4). It opens no socket; `noria.node` connects it to peers.

A *block* wraps a *payload*, which is an Ethereum block that `noria.execution` executes. A block's *root*
identifies it. The *head* is the block that fork choice selects. A *certificate* shows a receipt of the
proposer's paid work. A block is *suspect* if one engine contradicts that receipt, and *refuted* if two do.

`open_chain` (``recovery.py``) returns a `ConsensusChain` (``consensus_chain.py``). A block then takes this
way:

1. ``blocks/`` validates, executes and stores it. ``contract_view.py`` reads the miners from the contracts,
   and ``system_call.py`` derives the call that records the block's votes there.
2. ``certificates/`` runs a sample of the certificates' units again, without delaying the import.
3. ``head_selector.py`` chooses the head, and the execution chain switches to it.
4. When it is final, ``step_recorder.py`` keeps the proof for new nodes. ``pruning.py`` deletes old history.

``operation_pool.py`` takes the votes, evidence and alarms from peers. On a miner, ``validator/`` votes and
proposes, with the receipts that ``certificates/`` has archived, and signs nothing that could cost the bond.
In a group, ``group/`` keeps a minority from finalising, and skips empty blocks.

Invariants:

- A miner records each vote and block on disk before it sends it, so a crash cannot get it slashed.
- The engine stores a payload before the block store stores its block, so after ``kill -9`` the engine is
  never behind.
- A task acquires `ConsensusChain.lock` before the execution chain's lock.
- Pruning counts from the final block, never from the clock.

The chain belongs to one event loop, and imports one block or segment at a time. Signature checks, contract
reads, execution and disk access run in threads, and units in worker processes. ``docs/internals/design.md``
explains the design.
"""
