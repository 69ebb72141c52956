"""One miner's part in a job: its state, and the messages exchanged with the miner.

Connections break, and miners restart or lie. The state is therefore kept apart from the I/O: the state
classes say what to send next and take each answer, and small loops carry the messages. A new session can then
continue where the last one has ended.

A *channel* is the account with one miner: its connection state, receipts and payment vouchers. A *session*
lasts from a greeting until the next failure. A *replica* is one unit at this miner. The miner *holds* a
result until the voucher covers it, then *releases* it, and repeats it until a poll *acknowledges* it.

The state, without I/O:

- `channel` and `receipt_ledger` sign the vouchers and approve the batches. All kinds of job share them.
- `state` adds a verified job's `replicas`, `orders` and `folders`. `pace` and `relay_limits` bound how many
  units the miner has at once.

The I/O:

- `session` dials and greets the miner through a `connection`, again after each failure.
- `exchange` then runs the loops: its own for orders, `result_poller` and `log_poller`.
  They move their data through `noria.market.requester.transfer`.

Invariants:

- A unit's number identifies it within the assignment, so it is safe to repeat an order.
- A banned miner gets no further voucher or approval.
- A batch is approved only if all its receipts are verified.
- An `InvalidClaim` bans the miner. A lost connection never does.

Everything runs on the job's event loop.
"""
