"""The computing market, in which a requester pays untrusted miners to run units of work (protocol 5).

The chain holds the money, but units and results go directly from peer to peer, so no result waits for a
block. This package has both sides of that exchange. `noria.bindings` has the contracts' calls and views.

Terms:

- A *job* is a program, a budget in escrow, and the miners that are hired to run it.
- An *assignment* is one miner's part of a job. It has an index ``k``, a price per fuel, and a *cap*, which is
  the most that it can charge. Money never leaves a cap while the job is open.
- A *unit* is one run of the program, and *fuel* measures its work. The miner signs a *receipt* for it.
- A *voucher* is the requester's signed limit on an assignment's total charges. The job's *session key* signs
  it.
- A *batch* is a range of consecutive receipts, which the miner commits on chain to be paid. The requester's
  *approval* of a batch lets the miner's blocks show its receipts.
- A *native* job runs ordinary programs in a jail, for members only. A *confidential* job runs in enclaves.

The `requester` opens a job, greets each `miner`, orders units and polls for results, with the `messages` of
the work `protocol`. A miner releases a result only if the voucher covers it, and the requester raises the
voucher as it verifies results. Each side thus risks only a limited number of units.

`enclaves` checks a miner's trusted hardware for the requester, and `jury` does a miner's duty in the court.
`registry_changes` changes a miner's registration, and `standing` explains it. `sponsorship` and
`faucet_answers` define the messages with which a new account asks for its first money.

Two rules hold throughout. Every message from a peer is untrusted, so its size and its cost are bounded. And a
reorganisation can give a job's number to another job, so neither side identifies a job by its number alone.

The miner's side runs on its node's event loop, and the requester's side on the event loop of its job. Worker
processes run the units.
"""
