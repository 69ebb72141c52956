"""A miner's side of hosting: it replicates applications with two other hosts, and collects its pay.

The chain fixes the members of a *term*, and a write needs the signatures of all of them. Hosts therefore hold
no elections, and one surviving member has every confirmed write. They exchange only *notes*, which carry a
host's whole position and serve as its heartbeat. A note that repeats the receiver's clock is a *promise* not
to drop the receiver for one timeout. A host's *record* is what it must remember after a crash.

The rules are a state machine without I/O or a clock, so a simulation can run them. `rules.Member` takes the
`events`, and returns actions. Its parts share a `MemberState`, which is in `standing`:

- `rules` has the notes and the writes, with `backlog` for waiting writes and `entries` for the next head.
- `standing.Watch` records what each other host has shown, and `reads` decides at which head a read runs.
- `absences` excuses a silent member that is expected back, as after an outage.
- `terms` drops a failed member, and `third_seat` lets another host join or has it replaced by a draw.

`replica` drives one member: it gives it a clock, a `store` (opened with `records`), the other hosts' chunks
(`content`), the sandbox and the network. `service.Host` follows the chain, keeps a replica for each
application, collects the pay and deletes old stores. `server` answers calls, `meter` counts an application's
use, and `shares` divides the worker processes among the applications. `warm_ups` rebuilds an image for which
a request had no time. `rescues` keeps the data of the leases that a group's chain has lost. With
`content.make_patch`, a service's copy carries only the changed bytes. A `courier` carries the notes, and
`large_writes` fetches what they only name.

Invariants:

- A member stores a head and its chunks in one synced transaction before its signature leaves.
- It signs only a child of its newest head, and no more heads in a term once it has signed a change of it.
- It enters only one successor of each term.
- It counts every fault of another host as silence, so that one rule drops dead and lying members alike.
- One application's error or load does not stop another.

All this runs on the node's event loop. Writes to the store run in threads, and applications in worker
processes. ``docs/protocol/hosting.md`` explains why the rules hold.
"""
