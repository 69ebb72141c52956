"""A requester's jobs as the journal and the chain record them: list, explain and close them.

The *journal* is the user's local database of jobs. It has the details that a job's process wrote, but may be
stale or lack a job. The chain has the truth about states and money. `store.py` reads and explains the
journal's rows, and `chain.py` completes them from the chain, with the arithmetic of `charges.py`.
`search.py` finds jobs on the chain by the account alone. `closing.py` cancels a job, `recovery.py` closes
those whose processes have exited, and `lingering.py` those that wait for a further script.

A job's number is unique only on one chain, and a reorganisation can change it. A row therefore matches a job
on chain by its requester and its session key.
"""
