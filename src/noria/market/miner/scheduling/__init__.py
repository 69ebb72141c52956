"""The rules that `noria.market.miner.unit_scheduler` applies: fair turns, and the room for a unit.

`turns` orders the assignments by the worker time that their accounts have used. `machine` says which of them
may start a unit on a miner with one machine. `cluster` does the same for a miner with *agents*, which are
other machines that work for it. On one machine, `calls` and `holds` refine the order of native calls,
and `backfill` lets later calls use idle room, by the `timeline` of the time limits. `waits` names the
reasons for which calls wait.
"""
