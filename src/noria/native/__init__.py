"""The native tier: installed programs and Python packages, in a jail, among the members of a group.

The sandbox gives results that anybody can check, but runs only WebAssembly. A native call runs ordinary
machine code, so **nothing verifies its result**. Miners therefore serve only accounts that they know, and
each call runs in a jail that protects the miner's machine. `docs/protocol/native.md` gives the rules.

Terms:

- A *call* is a command or a Python function, with limits on its cores, memory and time. It is one unit.
- A *jail* is a bubblewrap process without a network. It is unrelated to the jail of a slashed miner.
- The *bootstrap* is the code that a client sends with each Python call, and that opens the call in the jail.
- A *miss* is a line of a call's log that tells the client what the call lacked.
- A *checkpoint* is a file or folder that a failed call leaves to its next attempt.

The flow of a call:

- `client/` pickles it, hires miners, orders it and pays for it. It runs in the user's process.
- `calls.py`, `hints.py` and `outputs.py` define its input and output. `shapes.py` says which machines fit it.
- `miner/` accepts the order, and keeps the result until the client has saved it. It runs on the miner's event
  loop.
- `machine.py` gives the call a jail (`jail/`), packages (`packages/`) and GPUs (`gpus/`). Each jail has its
  own thread (`lanes.py`). `restarts.py` decides what follows if the system ends a jail.
- `bootstrap/` runs the call inside the jail. `connections/` relays its connections, in one shared thread.

Invariants:

- A call pays for its reserved cores from its start to its end. Installing, copying and a machine's own
  failures are free.
- The miner trusts nothing that comes out of a jail, and the client trusts nothing in a miner's output or log.
- The client brings its own codec, so the miner never unpickles a call.
- A unit's id covers its whole input. A changed byte in the header or in `bootstrap/` makes it another unit.
"""
