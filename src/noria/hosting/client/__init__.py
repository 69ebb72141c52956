"""The owner's side of hosting: it packs, tries, deploys, backs up and closes an application.

The owner's machine keeps no records and may go offline, so every operation begins by reading the chain and
asking the hosts. A *survey* is the hosts' answers to that question. An update's *base version* is the version
on which the owner has decided it. ``docs/protocol/hosting.md`` has the rules for both.

`HostedApp` in `hosted_app` drives each command. It sends transactions through `lease`, and calls the hosts
through `owner`, whose answers `surveys` interprets. `uploads` sends them the files.

- To deploy, `packing` makes a version, with the packages that `requirements` and `declared` find. `local`
  tries its start-up on this machine, and warns of random values that it keeps. `terms` checks the money, and
  `first_version` waits for hosts that answer and for a final draw.
- `backups` is the format of a backup, and `backup_files` names its file. `last_backups` saves the state
  before a closing or a restore destroys it.
- `commands` runs the owner's commands on the hosted state, and `local_commands` on the local one.
- `visiting` reads an application's status without a key. `gateways` and `local_names` help to find its URL.

Invariants:

- An interrupted command can be repeated, and pays nothing twice.
- A version counts as the present one only if two hosts answer, because a lone host may have been dropped.
- An update gets the number after its base version and never a higher one, so it cannot undo a rival's.
- Only ``--force`` closes or restores an application without a backup of its state.
- The hosts' answers are untrusted until their signatures and hashes are checked.

Packing blocks, and runs before the command connects. The rest runs on the command's event loop.
"""
