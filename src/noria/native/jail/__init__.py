"""The jail in which native calls run, and the limits that end them. See `docs/protocol/native.md`.

A call is a stranger's machine code on a machine that holds a miner's keys. The jail hides the machine from
it, and the node bounds its time, memory, processes and disk from outside.

Terms:

- The *node* is the process outside, which starts the jail. The *worker* is the first process inside.
- The *runner* is the worker's child for Python calls. It keeps its imports between calls.
- The *spool* is the node's file for the chunks of a call's new files.

The flow:

- `process.Jail` starts bubblewrap through `launcher.py`, with the view of `mounts/` and the filter of
  `seccomp.py`. `network.py` adds the sockets for a relay.
- `placing.py` plans a call's working folder, `inputs.py` lays out its files, and `cores.py` picks its cores.
- `exchange.Exchange` sends the call to `worker.py`, and receives its output, log and files.
- In the worker, `folder.py` fills the working folder and finds the changes. `copies.py` keeps the intact
  files for the next call. In the node, `links.py` links the files that are too large to copy.
- Meanwhile `watch.Watch` enforces the limits, with the measurements of `usage.py`. `peaks.py` keeps the
  highest of them for the call's report. `kills.py` finds the cause if the kernel kills for lack of memory.
- `salvage/` saves a failed call's checkpoint and files. `leases.py` keeps writers away meanwhile.
- `tracer.py` tells a call which paths its processes have missed, if it asks for that.

Invariants:

- Every byte from the worker's socket is hostile, and has a bound.
- The worker reads a call's new files, because a link could lead the node to the miner's keys. The node reads
  only checkpoints, and follows no link.
- A call can reach no inode that another job gets.
- A jail's folder is removed only when all its processes are dead.

Bubblewrap dies with the thread that has started it, so one thread runs a jail from its start to its end. It
checks the limits between its waits for the socket. Checkpoints and `segments.py` have threads of their own.
Each jail gets the sources of `worker.py` and its modules, which use only the standard library.
"""
