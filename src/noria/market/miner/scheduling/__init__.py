"""The rules that `noria.market.miner.unit_scheduler` applies: fair turns, and the room for a unit.

Many accounts share a miner, and their units take from milliseconds to days. None may starve, and few cores
may idle.

- `turns` orders the assignments by the worker time that their accounts have used.
- `machine` says which of them may start a unit on a miner with one machine.
- `cluster` does the same for a miner with *agents*, which are other machines that work for it. It knows
  neither reservations nor latest starts.
- On one machine, `calls` refines the order of native calls. A large call gets a *reservation*, and *holds*
  keep room for calls that are on their way.
- `calls` also sets a call aside while its packages are installed, in which time it reserves nothing.
- `backfill` lets later calls use the *gap* before a reservation, by the `timeline` of the time limits.
- `waits` names the reasons for which calls wait, and `bounds` says for how long at most.

Invariants:

- Only the owner's calls delay a call that has the reservation. A call in the gap gives way if it overstays.
- A call that began in its turn is never stopped for another.

Everything runs on the miner's event loop.
"""
