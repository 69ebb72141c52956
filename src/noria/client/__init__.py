"""The executors of verified calls, and what they share with the native one.

`LocalExecutor` runs Python functions in the sandbox on this machine, and `Executor` runs them on miners. Both
implement `concurrent.futures.Executor`. `ProgramExecutor` runs WebAssembly programs on miners. A call should
compute what it would in a forked process; where it cannot, the client raises an error or warns.

A *call* is one function with its arguments. It is *captured*, with the code and data that it uses, as the
input of a *unit*: one run in the sandbox, which costs *fuel*. A unit may hold a *chunk* of a map's calls. A
*job* is a budget in escrow on the chain, with the miners hired to run its units. `noria.account` reaches
the chain and pays.

A call passes through these parts:

- `dispatch` implements ``submit`` and ``map``. It uses `files` for the call's files, `graph` for futures
  among its arguments, `maps` for chunks, and `resume` for results of earlier runs.
- `calls.py` encodes it, with a runtime (`runtime_choice.py`) and a random stream (`random_streams.py`).
  `survey.py` reads the code that was encoded, for the warnings about files and globals.
- A local worker runs the unit, or `job` has miners run it. `logs` shows what the call prints.
- Its future (`futures.py`, `network_futures.py`) decodes the result. An object that needs a pickle stays
  closed in a `Remote` (`returned_objects.py`, `remote.py`). `receipt_files.py` saves the `receipts`.
- At the end the job closes, or `linger` leaves it open for the next script. `disputes` takes a lying miner to
  court.

Invariants:

- Both executors build the same input for a call, so a unit has the same id, fuel and result here and on every
  miner. Helpers that are sent with a call are part of that input, and must not be edited.
- Results come from strangers. Decoding one runs no code of theirs, unless the user sets ``trust_results``.

The user's thread captures and submits calls. A job has an event loop in a background thread, and a second
thread that completes futures and runs their callbacks.
"""
