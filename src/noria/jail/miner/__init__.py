"""The miner of native calls: its members, its offer and the results that it keeps.

A native call may be long and dear, and its client may be away when it ends. So the miner runs each call once
for each account, and keeps the result until the client has saved it. `docs/protocol/native.md` gives the
rules.

Terms:

- A *place* is a machine that is there or can come: the miner's own, or one of a cluster's (`places.py`).
- An *order* is one job's request for a call. All orders of an account with one unit id share one *run*.
- An *orphan* is a resumable run whose jobs have ended. It goes on until ordered work needs its cores.

`host.Host` makes offers and checks orders for the market's miner. `runs.Runs` starts their calls on the
machine, or attaches them to a running call or a kept result. `installations.Installations` provides their
packages before that. `link.OrdersLink` leads a call's requests
for the project to its client. `kept.KeptResults` stores the results, and
copies the large files of paid ones into the cache of uploads.

A result is on disk before its requester gets it, and only its first receipt charges for it. Everything here
belongs to the miner's event loop, and uses other threads for the disk.
"""
