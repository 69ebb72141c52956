"""Peer discovery: how a node finds other nodes and miners, and learns whether they can reach it.

A *contact card* is a miner's signed list of addresses. An *outbound* peer is one that this node has dialled.
Inbound peers may all belong to one attacker.

- Finding peers: ``peer_exchange.py`` trades lists of peers (``peer_lists.py``), and ``outbound.py`` decides
  whom to dial.
- Finding miners: ``card_exchange.py`` spreads the contact cards (``cards.py``), and ``card_table.py`` checks
  them against the registry.
- Being found: ``dial_back.py`` tests whether a port is open, through a temporary identity (``probe.py``).

`noria.node.discovery` runs these parts in a node.
"""
