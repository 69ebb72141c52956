"""How much of a child's history a user executes, and the replica that results.

``choice.py`` decides whether the history is executed or skipped. ``replicas.py`` opens the replica, from the
main chain alone or from a snapshot, and ``folders.py`` keeps it on disk. Two files make skipping safe:
``known_faults.py`` remembers the false batches that this machine has found, and ``old_withdrawals.py`` says
what a replica may conclude without the withdrawals that it has skipped.
"""
