"""The commands of a miner: ``mine``, ``miner`` and ``agent``.

A *miner* is a bonded account whose node runs jobs and produces blocks. An *agent* is a further machine that
works for a miner, and joins it with a *ticket*. The procedures are in `noria.operate.miner` and
`noria.cluster`. This folder has their options and their output.

- `mine` creates or loads a miner's folder, joins a network, and runs the node. `events` prints its progress.
- `miner` manages the key, the registration and the bond, and `account` selects the miner for it. It includes
  `seat` for the oracle, `ticket` for agents, and `batch`, which tries the settings for a batch system.
  `end_job` ends somebody's job on this machine.
- `agent` lends this machine to a miner.

The other files each declare the options of one thing that a machine's owner can offer or limit: `native` code
and its outgoing `connections`, an `enclave`, the `oracle`, `hosting`, `jury` duty, agents (`fleet`), and the
`sharing` of memory and time. ``noria node`` and ``noria network`` take the same option groups, so a flag is
spelt and checked alike in all of them. Most fields are named like the settings of
`noria.node.config.NodeConfig` that they give.

``mine`` checks its options before it creates a key or pays a bond, and repeating it resumes as the same
miner. Each command runs in the main thread.
"""
