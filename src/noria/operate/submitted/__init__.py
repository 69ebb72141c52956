"""The owner's side of ``noria job submit``: a script that runs on a member while this machine is away.

`noria.jail.driver` is the member's side, and `noria.native.driver` has the script's money.

- `sending` submits: it reads the folder (`project`, `command`), chooses the host (`hosts`),
  orders the driver's call, and fills the purse. `records` remembers each script on this machine.
- `link` asks the host. `watching` reads a script's state and log, and `collecting` brings its files home,
  where `placing` decides what becomes of each.
- `ending` cancels a script, and returns its money.

Invariants:

- No money leaves the wallet before a host has made a fitting offer, and the record is on disk.
- The host may lie. Its text is printed as text, its answers are bounded, and its files take the return trip
  of ``writes=["."]``.
- The host may delete a script's folder only when all its files and its log are on this machine's disk.
"""
