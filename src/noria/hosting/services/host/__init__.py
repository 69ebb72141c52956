"""A member's part in native services: it runs those that it leads, and stands by for the others.

Hosting's `Replica` decides who leads, and which head is confirmed. This package makes a real server follow
those decisions. A *follower* or *standby* is a seated host that does not lead. It installs the packages and
stores each copy, so that it can take over at once. A *hold* is a reason why the leader must not serve now,
such as a spent allowance. A *promise* is another member's word that it will not replace the leader yet.
The replica's *entry* is its newest head, which may be unconfirmed. A head's *roots* identify its version, its
state and the owner's update. A host is *seated* while the chain lists it among the service's hosts.

`server` answers the calls, and keeps one `Supervisor` and one `RequestProxy` (in `proxy`) for each service.
After each change or `rest`, the supervisor compares what should run with what does, and takes one step:

1. `readiness` reads the confirmed version, asks `consent` for the machine, and starts the `installation`.
2. `decisions` turns the known facts into holds. They come from `seat` (who leads), `copies.OwnerStopTracker`
   (the owner's stop), `allowance` (the day's CPU time) and `copies`.
3. Without a hold, `working` lays out ``/data``, `run` guards a jail on it, `process` keeps the server alive,
   and `schedules` starts the periodic commands.
4. `copies` pauses the jail, scans ``/data``, lets the followers fetch the chunks, and proposes the snapshot.

`proxy` connects visitors to the server, `commands` runs the owner's commands beside it, and `fence`
and `connections` control its outgoing connections. `server.PackageTrials` and `server.refuse_binaries` answer
an owner who has not paid yet. `leaders` remembers which hosts may have lost writes, and `farewell` saves
those of a clean stop.

Invariants:

- Without a promise, no byte moves to or from the server, and its jail is paused.
- Only the supervisor's own loop opens and closes jails. Other tasks add a hold, and wait for that loop.
- No process runs during a scan, so a copy is what a power cut would have left.
- A jail opens only on a ``/data`` that continues the confirmed state. Other data is set aside first.
- An owner's command runs at most once, and its exit code is reported only after the attempt to copy.

All this runs on the node's event loop. Scans and writes to the store run in worker threads, each installation
has its own thread, and the connection relay's thread reads `ConnectionFence.is_open`.
"""
