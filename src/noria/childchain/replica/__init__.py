"""A child's state, rebuilt and checked from the blocks that its operator commits.

A replica begins at the genesis or at a snapshot. Its engine holds blocks and states, and its database holds
all that an exit needs from older blocks. Only final history is ever skipped or deleted.

`Replica` (``chain.py``) executes each batch from the hub's logs (``checks.py``). A batch is *true* if that
gives the results which it claims. The replica stops before the first false one, and reports it as a `Fault`.
``outbox.py`` keeps the withdrawals and their Merkle paths in the database (``store.py``). ``capacity.py``
warns if this machine may fall too far behind to challenge in time. ``checked.py`` records the true batches,
``portal_records.py`` keeps what unfinished letters and requests need, and ``pruning.py`` deletes old history.
``kept_blocks.py`` finds the blocks that the main chain lacks, and ``kept_pages.py`` transfers them. A keeper
has its own in ``signed_batches.py``.
"""
