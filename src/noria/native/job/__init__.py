"""A job whose calls run in its miners' jails: which miner gets which call, and the money for it.

`runner.NativeJob` joins the job's life cycle on the chain to these parts:

- `units` holds the calls that have not ended, and delivers their results and errors.
- `placement` gives the waiting calls to miners, from those that `candidates` finds. It runs one *pass* after
  each change, and `placement.CallMover` takes the calls that would be better off elsewhere.
- `reserving` chooses the miner at which a large call can start soonest.
- `limit` keeps the calls that run at once within ``max_running``.
- `failures` keeps retries and further calls from failing machines, which `failures.StreakTable` finds.
- `funding` says which miners can be paid, raises their caps, and asks for top-ups.
- `installations` says what the miners install.
- `watchdog` lets time pass, and ends a job that makes no progress.
- `waits` says why each call waits.
- `recruiting` hires the machines that come later, and `placement.SleeperWait` lets calls wait for those that
  sleep.

Invariants:

- The oldest waiting call is *promised* the miners with most room, so that younger ones cannot starve it.
  They may only use a miner's gap, which ends before the call that has reserved there can start.
- A call goes to a miner only if the cap covers its whole time limit, or can be raised to do so.
- A call whose result a miner has kept goes to no other, which would charge for it again.

Everything runs on the job's event loop.
"""
