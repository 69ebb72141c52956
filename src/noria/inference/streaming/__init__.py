"""Jobs that send each unit to one chosen miner and receive its output while it runs (protocol 5.7).

A reader wants each token at once, and neither side trusts the other with a whole answer. The requester
therefore pays as the output arrives. A *record* is one write of the program, here one token. A *voucher* is
the requester's signed limit on a miner's total charges, and the miner sends only the output that it covers. A
*cap* is the most that one miner can earn, and raising it takes a block. A unit that ends early is
*shortened*: its receipt has the fuel of the last output as its limit.

The files, from the outside in:

- `model_search` finds miners that have the model, before any money is locked.
- `job` opens the job, chooses miners and raises their caps. The market's `JobLifecycle` does the rest.
- `assignment` is the state for one miner: its units, its voucher, and the checks of its claims.
- `job.StreamingSession` carries an assignment's orders and polls while the miner is connected.
- `unit_stream` is one unit in flight, with its output, its fuel and its time limit.

Invariants:

- The voucher runs at most `AHEAD_RECORDS` ahead of each streamed unit. The contract pays a voucher without
  seeing any output, so this lead is what the requester can lose.
- A miner that skips or changes output, or claims more fuel than it can have cost, is banned. A slow or absent
  miner is only avoided for a while, and its unit fails with `MinerLost`.
- The job checks receipts and fuel. Its owner must check whether the output is correct.

Everything runs on one event loop. ``docs/protocol/market.md`` has the messages and limits.
"""
