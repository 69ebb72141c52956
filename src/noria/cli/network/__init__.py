"""``noria network``: networks on one machine, groups of several machines, and public networks.

A *local network* is disposable, and runs one process for each node on this machine. A *group* is a lasting
network whose *members* each run one node, and whose *founders* decide who belongs to it. A *public network*
is described by a file that its founders sign. The procedures are in `noria.operate.network` and
`noria.node.devnet`. This folder has their options and their output.

- `commands` has ``up``, ``status``, ``down`` and ``logs``, which serve both a local network and a group.
  `folder` decides which of the two a command means.
- For a local network, `launcher` forks the nodes.
- `group` creates, joins and operates a group, and issues invitations. `members` admits and expels accounts.
- `publishing` writes and signs a public network's file, and `public_use` selects such a network.
- `rejoin` moves a machine to the other chain of a split.
- `upgrade` schedules hard forks, and `reporter_programs` installs what the oracle's reporters run.

Invariants:

- An option that fits only the other kind of network is refused, and not ignored.
- A group's folder holds keys to money, so ``down --remove`` deletes it only if the user has named it.
- Reports may contain text from other machines, so they are printed through `output`.

Each command runs in the main thread. The nodes are separate processes that outlive it, except with
``--foreground``.
"""
