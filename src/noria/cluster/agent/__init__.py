"""The agent: a process that lends its machine to a miner, and has no key, chain or open port.

`service.Agent` joins the miner through a `link.MinerLink`. Each join begins a `service.AgentSession`, which
polls for orders and reports their results. Each order becomes a `task.AgentTask`, and the runner for its kind
of work executes it: `sandbox.SandboxRunner`, or `noria.cluster.native.runner.NativeRunner`. Tasks fetch their
files from the miner into the `store.AgentFileStore`, which checks each against its hash.

`folders.py` chooses where an agent keeps its files, because the usual folders of a cluster's node may forbid
programs or give no locks. The agent deletes its fetched files when it exits.

Everything here runs on one event loop. If the miner is silent for `LEASE_SECONDS`, the agent stops all work
and joins again, because the miner then gives that work to other machines.
"""
