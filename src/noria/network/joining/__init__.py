"""Joining a chain: how a new node or a light client gets from a trusted start to the newest checkpoint.

A *network file* holds a public network's genesis, seeds and upgrades, and its founders sign it. A *step* is a
later checkpoint with the votes that finalise it.

1. ``file_sources.py`` fetches the network file (``network_file.py``), and keeps the newest one. Its functions
   block.
2. ``first_checkpoint.py`` chooses a checkpoint to trust (protocol 4.9).
3. ``steps.py`` follows the steps of several peers from there, and names the peers that lie.
4. ``block_roots.py`` compares a peer's chain with a known block.
"""
