"""Native calls as a kind of work for a fleet. See `docs/operate/clusters.md`.

A miner must say which calls it takes before any agent is connected, and compute nodes often reach no package
index. The miner therefore keeps a *roster* of the machines that it can expect, and downloads wheels and
conda archives for its agents.

On the miner:

- `machine.FleetMachine` stands in for a single machine's jails. It runs on the event loop of the native host.
- `roster.MachineRoster` lists the connected agents, those seen lately, and the batch profiles.
- `offers.py` turns jails into offers and calls into needs, so that the fleet can match them.
- `work.CallWork` is one call in the fleet's queue. It runs on the fleet's loop, as does `downloads.py`.

On the agent:

- `lending.py` starts the jails, and `runner.NativeRunner` runs the ordered calls in them.
- `runner.MinerSupplier` fetches packages from the miner, in the jails' threads.

`messages.py` and `outcomes.py` define and check what passes between the two. All attempts at a call settle
one `work.FleetRun`, so the requester pays at most once.
"""
