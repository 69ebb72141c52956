"""The requester's side of a job: open it, send units to miners, verify the results and pay for them.

`job` runs the life cycle. `scheduling` chooses the miners for each unit. `assignment` holds one miner's part
in the job, and `verification` checks the results.
"""
