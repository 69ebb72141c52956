"""Lingering: a finished script leaves its job open for a while, and the next script adopts it.

Opening a job and drawing its miners takes blocks, and a script that adopts a job waits for none. The two
scripts never meet. They communicate through the *journal*, the user's local database of jobs. In between, the
job belongs to its *guard*, a small process that closes it if no script comes (`noria.client.job.guard`).

`option.py` decides whether a job lingers, and for how long. `lingering.py` claims a job at an executor's
start, and hands it on at its end. It also has the stored state, and the rules for both steps.
`noria.native.matchmaking.adoption` adds those of a native job, whose miners give each script new jails.
`waiting.py` runs in the guard, and `noria.account.jobs.lingering` closes lingering jobs early when a payment
needs their money.

The escrow is shared, but the budgets are not: each script may spend its own budget, and no more. It *refills*
the job with what earlier scripts have spent. A *cap* is the part of the escrow that is reserved for one
miner.

A job has one user at a time, and a guard at every moment. Only a job that has ended cleanly lingers, because
the adopter continues from the stored totals and takes none from a miner.
"""
