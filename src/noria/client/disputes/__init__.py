"""The requester's side of a case: from the evidence in the journal to the refund (protocol 6).

If a job catches a miner with a wrong result, it keeps the signed receipt as *evidence*. The requester can
then open a *case*: it pays a *deposit* and publishes the unit's input, and a jury of miners runs the unit
again. If the jury contradicts the receipt, a *conviction* takes a refund and a reward from the miner's bond.
The court's *cover* limits that refund. An *assignment* is one miner's part of a job, and a *dispute* is the
evidence against one assignment together with what the chain says about it.

`reading.py` derives each `Dispute` (`values.py`) from the journal and the chain, and `coverage.py` says if
the court cannot judge it. `driver.py` chooses the next transaction or wait, and repeats reading and acting
until no step is left. `report.py` puts a dispute into words, `after_job.py` starts all this when an executor
shuts down, and `cases.py` reads any case for display.

Invariants:

- No progress is stored. Each turn reads the chain anew, so a crash, a reorganisation or a second process
  cannot leave a stale record.
- No case opens without consent (`consent.py`), because it publishes an input and spends money outside the
  job's budget.
- A case opens only when no reorganisation can take the assignment from its job.

Everything runs on one event loop: a command's own, or a background thread's after an executor's job.
"""
