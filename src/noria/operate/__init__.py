"""Runs Noria on a machine: miners, networks and servers, each made of a node, its RPC server and a wallet.

The commands in `noria.cli` parse options and print. This package does their work: it assembles the lower
layers into running processes, and manages the folders, keys and services that outlive a command.

A *local network* has all its nodes on this machine. A *group* is a network of several machines, whose
*members* join by invitation. A *public network* is open to all, and its *founders* sign a file that describes
it. An *agent* is a machine that lends its cores to a miner. A *child* is a chain whose money the main chain
holds.

- `miner` has the folder, the registration and the run loop of ``noria mine``.
- `network` creates, joins, inspects and upgrades the three kinds of network.
- `servers` has the other processes that run in the foreground, such as a plain node or a gateway.
- `submitted` leaves a script with a member of a group, and collects its files.
- `web` shows a requester's jobs in a browser.
- `systemd` writes service units, and `examples` copies an example into a user's folder. `receipt_rerun` and
  `case_rerun` run a unit again, to check a miner or a jury.

Conventions:

- An operation tells its progress to a callback, such as the one in `reports`.
- It raises `BadArgument` for a wrong option, and `OperationError` for another failure. The message gives the
  remedy.
- A user can repeat an interrupted command. Each step therefore reads the folder or the chain first.

Operations run in the command's main thread. A synchronous one starts its own event loop if it needs one, and
a server's loop runs until a signal stops it.
"""
