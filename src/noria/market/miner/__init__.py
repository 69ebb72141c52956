"""The miner's side of the market: accept assignments, run units, release results and settle batches.

A miner works for strangers and is paid only afterwards. It must therefore bound the unpaid work, the memory
and the disk space of each requester, and keep its claims across crashes and reorganisations.

A unit is *queued*, then *running*, and then *held* until the requester's payment voucher covers its price.
With replicas, it is first *unrevealed*: the miner sends only a hash of the result. To *release* a result is
to sign its receipt, store that, and let the requester see it. The miner resends the result until the
requester *acknowledges* it. A receipt has *weight* if a block's work certificate may show it, which needs its
input. A *native* call runs in a jail, and an *agent* is another machine that works for this miner.

The flow through the files:

1. `service` connects the transport and the chain. `context` holds what all parts share.
2. `request_handler` answers each message, with the checks in `admission`. `assignment_table` keeps the active
   assignments, and `assignment` is the state of one, without I/O.
3. `storage` keeps the uploads, the large outputs and the journal. `replay` restores detached jobs' orders.
4. `unit_scheduler` gives queued units to the workers, by the rules in `scheduling`.
5. `payment` groups the receipts into batches and commits them on chain.

`self_check` and `agent_check` repeat a sample of the units, and `pause` stops a miner that may be faulty,
because a wrong receipt costs it a part of its bond. `native`, `confidential` and `model_offers` are
interfaces to the jail, the enclave and the language models, whose implementations the node supplies.

Invariants:

- The receipts of an assignment have consecutive indices. Their price exceeds neither the voucher nor the cap.
- A receipt is on disk before the requester sees it. Unreleased units are unpaid, and only those of
  detached jobs are stored.
- The `agreement_hash` of its terms identifies an assignment, because a reorganisation can reuse a job's
  number.

The node's event loop owns the assignments. The pool's threads hand finished units to it, and the journal and
the blob store do their disk work in other threads.
"""
