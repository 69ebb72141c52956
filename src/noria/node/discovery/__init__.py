"""How a node finds its peers and the miners, and how they find it.

The chain names only a miner's peer id. Its addresses change, and many miners are behind a router. Anybody can
also connect to a node, so it must choose enough peers itself, or one attacker could surround it.

A *bootstrap* address is a peer that the operator has named. A *seed* is one of a public network's first
nodes. A *contact card* is a miner's signed list of its addresses. A *relay* is a public node that forwards
connections to a miner that holds a *reservation* there. A *dial-back* is a peer's attempt to connect to this
node, which shows whether its port is open.

`Discovery` (``service.py``) starts the services in two stages:

1. With the transport, because a new node needs peers before it has a chain. ``seeds.py``,
   ``known_peers.py`` and `noria.node.resolving` dial peers, ``eviction.py`` drops excess inbound ones, and
   ``isolation.py`` explains why none connects. ``key_guard.py`` searches for another node with this key.
2. With the chain, because only the registry can confirm a card. ``reachability.py`` asks for dial-backs. A
   miner that is not reachable reserves at relays (``relays.py``), and a reachable node relays for others
   (``relay_duty.py``). ``announcer.py`` publishes the miner's card, and ``directory.py`` reads the others'.
   In a group, ``punching.py`` connects the members behind routers to each other.

``own_relay.py`` is a relay without a chain, for ``noria relay``. The messages are in `noria.network`.

Invariants:

- Peers write their own addresses, so no address is trusted. The directory returns a loopback address only in
  a network on this machine.
- A node relays only for peers whose cards it has accepted.
- Dropping a peer to make room never bans it.

All services are tasks of the node's event loop. Most of them poll the transport's list of peers.
"""
