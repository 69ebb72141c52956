"""The miner's side of a fleet: it places work on agents, and checks what they report.

Agents may vanish, fail or lie at any time, and some work kills the machine that runs it. This package gets
each piece of work done once, and tells these cases apart. `docs/protocol/agents.md` gives the rules.

Terms:

- A *place* is one machine of the fleet, a `places.FleetMember`. The miner's own has no ticket and no peer id.
- A *lease* is one attempt at some work in one place. It reserves cores, memory and GPUs there.
- A *failure* is an attempt that ends with an error, and a *fault* is a failure that the machine has caused.
- A *loss* is an agent that goes away while it holds work. Its cause is often known only later.
- Work is *suspect* if it may have killed agents.

The flow of a unit:

- `pool.FleetPool` wraps it as a `sandbox.SandboxWork`, and submits that to `service.Fleet`.
- `attempts.AttemptSupervisor` gets a lease from `placement.PlacementQueue`, and retries after a failure.
- `server.FleetServer` hands the order to the agent's next poll, serves its files and takes its reports. Large
  outputs arrive in `spool.py`, and `sandbox.py` checks streamed ones.
- `losses.LossTracker` finds out why an agent has gone, and whether the work is to blame.

Invariants:

- A lease gets one result. Later reports about it are ignored.
- An abandoned lease keeps its reservation until the agent has stopped the work, or has gone.
- Every message of an agent is untrusted. `BadReport` drops the agent, and the work runs elsewhere.

The fleet has its own thread and event loop, so that agents cannot delay the chain. `Fleet` and `FleetPool`
are thread-safe. The other classes belong to that loop, except for the methods that say otherwise.
"""
