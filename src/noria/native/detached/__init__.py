"""Native jobs that go on without their client. See `docs/guide/long-jobs.md`.

An ordinary job needs its client for each order and each payment. A detached job gives its miners all calls
and their whole pay in advance, so the user can close the laptop. A later process continues from the resume
folder, and must neither lose a paid result nor pay for a call twice.

Terms:

- The program submits a *unit*, which is the input of one run, and is also called a call here. An *order* asks
  one miner to run it, and an `Attempt` holds that order's state. `payment.py` explains the payments.
- The *order book* stores the job, its open orders and its collected results. It knows a call by its *nonce*,
  which is derived from the resume folder and the call, and so is the same in each run of the script.
- A miner's *cap* is the most that it can charge, and money in a cap cannot move. A call *reserves* the price
  of its whole time limit. *Slack* is what a cap has beyond its receipts and reservations.
- *Dealing* divides the waiting calls among the miners.
- A client *parks* a job when it leaves it open, and a later process *adopts* it.
- A miner *keeps* results after the job's deadline. The next job orders these calls again. They are *presumed
  paid*, and reserve nothing, until their miner asks for money.

The flow:

- `thread.DetachedThread` opens the `book.OrderBook`, and tells the user when to leave (`announcer.py`), and
  which machines will not work meanwhile (`remarks.py`).
- `runner.DetachedRunner` answers units from the book (`waiters.py`), and runs one job after another.
- `hiring.DetachedOpener` finds the folder's job on chain, or plans its successor.
- At each tick, `job.DetachedJob` deals calls (`scheduler.py`), raises caps (`funding.py`), and checks for
  absent miners (`watchdog.py`). `assignment.PrepaidAssignment` holds the state of one miner.
- `collecting.py` does the same without the user's script, for ``noria job collect``.

Invariants:

- Each order, voucher and result is on disk before the message that depends on it leaves.
- A sent order moves only if its miner has refused, failed or lost it. Silence is no reason, because the miner
  can still charge for the call.
- The user may leave only when the miners have confirmed all calls and vouchers, and the caps are final.
- A folder has one job at a time.

The runner and its jobs belong to the event loop of the job's thread. The user's threads call
`DetachedThread`, which hands their requests to that loop.
"""
