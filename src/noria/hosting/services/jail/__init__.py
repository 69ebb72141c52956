"""The jail in which a service runs, and the conversion between its working folder and a state.

A native call's jail (`noria.jail`) runs one call and ends. A service needs the same walls around
long-lived processes: it starts several commands, accepts connections, and must stand still for each copy. The
*worker* is the first process in the jail, and obeys the node's *orders* on a socket. Each command runs below
a *keeper*, a process that adopts the command's orphans.

- `server` is the node's interface, `ServerJail`. `environment` prepares the files and variables of a jail.
- `orders` is the node's end of the socket, and `worker` is the other end. `server.JailOutputReader` reads
  what commands print.
- `processes` reads the jail's ``/proc`` for both ends, and `server.CpuClock` adds up the CPU time from it.
- `data` lays out ``/data`` from a version and a state, through `writer`. It also scans the folder into a new
  state, through `walk`. `hashes` tells which files it need not read again.

Invariants:

- Everything that comes from the jail is hostile: its packets, its descriptors, and its files and links.
- The node follows no link in ``/data``. It reaches the server through sockets that the worker has connected.
- The CPU time can be too low, but never too high, because the owner pays for it.
- ``/data`` appears and disappears by a rename, so a crash leaves no half-written folder under that name.
- `worker` and `processes` are copied into the jail as source, where the rest of Noria is missing.

`ServerJail` is used on the node's event loop. Each jail has one thread for its blocking work, which also
keeps bubblewrap alive. The functions of `data` block, so their callers run them in a thread.
"""
