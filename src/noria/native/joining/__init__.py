"""Let short calls that would wait anyway share a unit, with one order, receipt and commit.

Each call is encoded as a unit of its own, with its own future. `joiner` holds such calls while all cores are
busy, and sends as many together as `noria.native.grouping` says. `members` packs them, and
`shared_unit` gives each its outcome. `own_unit` spares them a hash, and `receipts` shows their shares.
`noria.jail.protocol.joined` has the format, and the machine's side.

A call is always in one place: in the joiner's line, in a shared unit, or in the job. It leaves a shared unit
for another only if the machine says that it will not begin there, or if that unit has no miner.
"""
