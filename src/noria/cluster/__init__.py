"""One miner, many machines: agents without keys lend their cores to a miner.

A miner has one key, one bond and one address on the chain, but its owner may have a whole cluster. The other
machines run *agents*, which dial the miner and ask it for work. The miner signs what they return, so
requesters see a single miner. `docs/protocol/agents.md` gives the rules.

Terms:

- The *fleet* is all machines of one miner: its connected agents, and its own cores.
- A *ticket* is the secret that admits an agent. The miner keeps only its hash (`tickets.py`).
- An *offer* describes what one machine lends. A *need* is what some work reserves on one machine.
- *Work* is a sandbox unit or a native call. A *lease* is one attempt at it on one machine.
- A *sandbox unit* is one run of a WebAssembly program, which gives the same result on every machine. Its
  computation is counted in *fuel*, for which its *requester* pays from the budget of a *job* on the chain.
- A *native call* runs an ordinary function or command in a *jail*, an isolated process. It is paid by time.
- A *receipt* is the miner's record of a unit's result and fuel, and the *bond* is its deposit on the chain.

Parts:

- `messages.py` defines the requests and answers. The names of its classes are their tags on the wire.
- `miner/` queues work, places it on machines, checks the results and retries. It has its own thread.
- `agent/` is the process on each other machine. It has one event loop.
- `native/` adds native calls as a second kind of work, on both sides.
- `jobqueue/` starts agents as jobs of a batch system, such as Slurm, while work waits. It has its own thread.
- `origins.py` logs which ticket has returned each result, so that a wrong one leads back to its machine.

Invariants:

- Only the agent asks, so it needs no open port. It may repeat any request.
- A requester pays only for the attempt that gives the result.
- The miner checks that a result is well-formed, but cannot tell that it is true. A ticket therefore puts the
  miner's bond at risk: a court can convict the miner of a wrong receipt. The miner therefore repeats a sample
  of the units itself (`noria.market.miner.agent_check`), and *suspends* a ticket whose result differs.
"""
