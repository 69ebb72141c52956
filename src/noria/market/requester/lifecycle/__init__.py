"""The life cycle that verified, native and streaming jobs share (protocol 5.2).

A job locks its budget on a chain that can reorganise, and its process can die at any time. This package opens
the job, keeps its view of the chain current, and gets the unspent budget back. It knows no units: each kind
of job supplies them as a `JobWorkload`. ``docs/internals/design.md`` lists the states.

A *draw* selects miners at random, by capacity. In the client's draw, each draw of a miner that answers is a
*ticket*, and that miner is its *holder*. A *parked* job stays open when its program ends, and another process
can *adopt* it. A job *lingers* while it is parked for the user's next script. *Job recovery* is any later
command that closes a job whose process has gone.

1. `client_draw` draws the miners before the opening, by the rules in `tickets`.
   Otherwise the job has `named_miners`, or `draw` has the contract draw them after the opening.
2. `job` reads the chain after each block, and finally parks or closes the job. `opening` sends its opening,
   `escrow` moves its money, and `top_ups` adds some if it has no budget. In a group, they wait in `patience`.
3. `tracker` finds the job on the current branch, and `roster` keeps one session for each of its assignments.
4. `parking` holds what an adopter needs. `ending` closes a job that no process runs, which `owner` detects.
   `unlocking` closes lingering jobs whose money a payment needs.

`warnings` has the classes of what a job reports on the way.

Invariants:

- The requester and the session key identify a job. A reorganisation can change its number.
- The job discards a reading of the chain whose answers contradict each other.
- A ticket's place follows from the order of the draws, so a miner gains nothing by answering quickly.
- A parked job's totals never come from a miner.

Everything runs on the job's event loop. Other threads only take snapshots.
"""
