"""Work certificates on a running node: the work that a miner can show, and the checks of others' work.

`noria.consensus.certificates` states the rules (protocol 4.5).

- Showing: ``work_archive.py`` keeps the receipts and inputs that a miner's certificates may need, within the
  quota of ``work_quota.py``.
- Checking: ``checker.py`` runs a sample of the certificates' units again, without delaying the import of
  their blocks. ``verify_budget.py`` decides which are sampled, and ``check_queue.py`` in which order they
  get a worker. ``unit_runner.py`` runs a unit, in a worker or on the second engine.
- ``drawn_batch.py`` finds the batch that earned a block.
"""
