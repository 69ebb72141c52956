"""Child chains: application-specific EVM chains whose money the main chain secures (protocol 13).

A child is an optimistic rollup. One bonded *operator* orders its transactions, and *commits* the blocks in
*batches* to the *hub*, the contract ``ChainHub`` on the main chain. The code also calls that chain the
*parent*. The hub executes a block only if somebody *challenges* it within the *window*. If no proof follows,
the batch is removed and the operator *slashed*. Otherwise the batch becomes final.

A block is *true* if executing it gives the result that the operator has claimed, and otherwise *false*. Its
*anchor* is the main-chain block to which it refers. The *inbox* holds *entries* that wait for the child:
deposits, *forced* transactions, and *letters* from other chains. The *outbox* holds *messages*, which are
withdrawals that anybody can *claim* once their batch is final. An operator that ignores the inbox can be
removed, or *halted*. The main chain then executes the entries itself, which is an *escape*.

Each layer builds on the previous one:

1. ``hub/`` binds the contract. ``messages.py``, ``rules.py`` and ``genesis.py`` hold its formats and limits.
2. ``parent_logs.py`` copies the hub's logs into SQLite (``parent_tables.py``), and ``parent.py`` queries
   them.
3. ``replica/`` executes the committed batches, and finds the first false one. ``snapshots/`` lets it begin
   after a final batch.
4. ``follower/`` sends the calls that are due, such as challenges, proofs and escapes.
5. ``operator/`` builds and commits blocks, ``node/`` runs an operator or a follower, and ``client/`` acts for
   one user. ``keepers/`` signs the batches of a *kept* child, whose blocks stay off the main chain. Its nodes
   reach each other through ``directory.py``, and ``transfers.py`` finds the transfers that cannot reach it.

Invariants:

- The money is safe only while one honest party follows the child and challenges false blocks.
- The main chain alone suffices to rebuild an ordinary child and to leave it. A kept child also needs one of
  its nodes. Neither needs the operator.
- The calls that are due follow from the hub's logs, and not from a record of what was sent. After a crash or
  a reorganisation, a lost call is simply due again.

A replica and its users belong to one event loop, and blocks are executed in threads.
``docs/protocol/child-hub.md`` and ``docs/protocol/child-blocks.md`` give the rules.
"""
