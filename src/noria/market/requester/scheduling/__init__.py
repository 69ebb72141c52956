"""Give the units of a verified job to its miners, and react to their answers and to their silence.

Replicas protect a result only if colluding miners cannot get all replicas of a unit. A job must also keep
moving if miners stall, and must order only what its budget can pay (protocol 5.3).

A *replica* is one miner's run of a unit. A *seat* is one of the votes that must agree, and a *duplicate* is a
further replica that shares the seat of a late one, called a *straggler*. Under the rule ``"best"``, the
miners with the most room get the seats. Under ``"lot"``, and for audits and reruns, the seats are *drawn* in
a secret order. This machine *overtakes* a late miner by running the unit itself. That can give the miner a
*strike*, and after several it is *benched*, or *sits out*: it gets no units for a while. An *excused* miner
waits for this client, so its delay does not count. The *cover* is the most that the court refunds.

1. `scheduler` takes the units and the miners' events, through the interfaces in `links`.
2. `unit_table` tracks each unit, which first waits in its backlog.
3. `replica_ordering` orders the replicas. `placement` says which miners may get one. `seating` holds each
   unit's secret order, which `ticket_order` draws and `lot` identifies.
4. `reservations` sets money aside for each order, and `demands` decides how much of a miner's bill to
   believe.
5. `timeouts` says when a replica is late, `overtaking` acts on it, and `unit_table.MinerSuspensions` counts
   the strikes.
6. A seat that is not drawn is *handed over* if it waits for an upload that an idle miner does not need.
7. A unit that waits for a drawn miner's room is *blocked*. This machine runs it while most miners are idle.

Invariants:

- Each seat has one vote, and each miner has at most one vote on a unit.
- A drawn seat passes on only if its holder fails, leaves or sits out. A quicker miner cannot take it.
- If the budget cannot cover all units in flight, the newest are withdrawn.

This package does no I/O, and runs on the job's event loop.
"""
