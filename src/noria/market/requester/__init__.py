"""The requester's side of a job: open it, send units to miners, verify the results and pay for them.

A miner may be slow, absent or dishonest, and several may collude as a *cartel*. The requester must still get
correct results, and must never pay much more than the work that it has verified.

A *replica* is one miner's run of a unit. With several replicas, each miner first sends a *commitment*, a hash
of its result, and *reveals* the result only on request, so that none can copy another's. A revealed result
with its signed receipt is a *claim*. A *local run* repeats a unit on this machine, and overrides all claims.
An *assignment* is one miner's part of the job. Its *cap* on chain and the latest signed *voucher* both limit
what it can charge. The *cover* is the most that the court refunds for one assignment.

`job` has the `JobRunner` of a verified job, which joins these parts:

1. `lifecycle` draws the miners, opens the job through `job_contract`, follows the chain and closes the job.
   Native and streaming jobs share it.
2. `scheduling` chooses the miners for each unit. It reserves money by the estimates of `fuel_estimation`.
3. `assignment` exchanges the messages with one miner. `budget` sizes that miner's vouchers and its cap.
4. `verification` compares the claims, and decides which result to return.

On each tick, `rebalancing` raises caps and replaces miners, and `watchdog` fails a job that cannot progress.
`confidential` gives a job's key to verified enclaves. `journal` stores jobs, receipts and bans for all of the
user's processes. `status` explains a job to the user, and `closing_report` sums up a finished one.
`program_download` fetches a runtime from miners.

Invariants:

- No voucher exceeds the cap that the job knows. Money never leaves a cap while the job is open, so caps start
  small and rise with the orders.
- A job's vouchers never add up to more than its budget, whatever the chain holds. `vouchers` counts them.
- The session key is in the journal before the opening is sent, so that another process can close the job.
- A miner is banned only for a provably invalid message, or a result that a local run contradicts.
- Each unit gets exactly one call of `WorkUnit.on_result` or `WorkUnit.on_error`.

One event loop runs a job, and local runs use worker processes. `JobJournal` and `FuelEstimates` are
thread-safe.
"""
