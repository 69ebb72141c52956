"""The native tier for its user: `executor.NativeExecutor` runs any package or program on a group's machines.

The sandbox gives results that anybody can check, but runs only WebAssembly. A native call runs ordinary
machine code, so **nothing verifies its result**. It may run for days, and needs a machine that is large
enough. This package finds such machines, keeps the payment within the budget, and avoids paying twice for one
call. `noria.jail` is the machines' side, and `docs/protocol/native.md` gives the rules.

Terms:

- An *assignment* is one miner's part of the job. Its *cap* is the most that it can charge, and a *voucher*
  lets it charge up to a total. Money that is in a cap cannot move to another miner.
- An *attempt* is the order of a unit at one miner. In `retries/`, it is one try of a call.
- An ordered call *reserves* the price of its whole time limit. *Slack* is what a cap has beyond that.
- A miner *holds* a result until a voucher covers it. It *keeps* a result until the client acknowledges it, so
  a later job can fetch it. Such a unit may be *presumed paid*, and then reserves nothing.
- The *bootstrap* is the code that travels with each Python call, and opens the call in the jail.
- A *miss* is a line of a call's log that tells the client what the call lacked.

The flow of a call:

- `backend.py` and `functions.py` turn it into a unit, with the executor's options (`native_calls.py`), an
  image of the user's modules (`image/`), a list of packages (`dependencies/`), the times of its files
  (`files/`) and `bootstrap/`. This runs in the thread that submits the call.
- `thread.NativeJobThread` finds miners (`matchmaking/`), and opens the job on a background event loop. In a
  group, it may first wait for machines that sleep.
- On that loop, `job/` places units and raises caps. `assignment/` holds the state of one miner, and carries
  its messages.
- `future.NativeFuture` decodes the result (`results.py`), saves its files or orders a retry, in the thread
  that delivers results.

`local.LocalJob` replaces the job with this machine's jail, and `detached/` with jobs that outlive the client.
`identity/` and `resume/` let a later run reuse finished calls. `conda/` locks an environment, and `driver/`
gives a submitted script its account and its money.

Invariants:

- An order leaves only when the miner's cap covers all that its calls reserve.
- The client acknowledges a result only after it has saved or discarded it, except for replicas (see
  `job.units.REPEATED_BYTES_MAX`).
- A miner's output and log are not trusted. They are decoded without unpickling, unless the user has set
  ``trust_results``.
- A unit's id covers its whole input. A changed byte in the header or in `bootstrap/` makes it another unit.
"""
