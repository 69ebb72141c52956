"""Consensus as pure functions over frozen data: slots, weight, lottery, certificates, votes, fork choice.

Miners earn the right to make blocks with useful work that requesters have paid for. Time is divided into
*slots*, and slots into *epochs*. A miner's *weight* is its recent paid work, capped by its bond, plus a
grant. An epoch's *snapshot* lists the miners with their weights. A *checkpoint* is an epoch and the last
block before it.

The files follow the life of a block:

1. ``slots.py`` gives the time, and ``weight.py`` takes a snapshot from the contracts' state (``state.py``).
2. ``lottery.py`` decides who may propose in a slot. The winning proof also selects a piece of the winner's
   work, which the block shows or names. Nodes run a private sample of this work again (``certificates/``).
3. ``blocks.py`` and ``headers.py`` define the block around an Ethereum payload (``payloads.py``).
   ``validity.py`` checks it, and ``wire.py`` reads peers' bytes within strict bounds.
4. Miners vote once in each epoch (``votes/``). More than two thirds of the weight *justify* a checkpoint, and
   justifying the next one from it makes it *final*.
5. ``fork_choice.py`` chooses the head.
6. ``slashing.py`` defines the offences that cost a miner its bond.

``genesis.py`` and ``rules.py`` derive a chain's identity and rules from its specification.

This package uses no clock, socket, disk, database or floating point. Each function depends only on its
arguments, so all nodes get the same result, and any thread may call it. `noria.chain` supplies the state and
the time. Docstrings cite the section of ``docs/protocol/protocol.md`` that they implement (protocol 4).
``docs/protocol/consensus.md`` gives the formats, the reasons and the known limits.
"""
