"""The mempool: admission, ordering and eviction of pending transactions.

Anybody can submit transactions, and only those in a block pay. The mempool must therefore stay bounded, and
keep the transactions that are most likely to be mined. A transaction is *executable* if it follows its
account's nonce without a gap, and *gapped* otherwise.

1. ``admission.py`` collects raw transactions into batches, recovers their senders and reads their accounts.
2. ``rules.py`` and ``intrinsic.py`` check each transaction. ``rejections.py`` defines the refusals, whose
   messages are those that Ethereum's tools expect.
3. `Mempool` (``pool.py``) puts it into its sender's queue (``sender_queue.py``). It offers the executable
   transactions to a block's builder: one sender's by nonce, and different senders' by tip.
4. If the pool is full, ``eviction.py`` chooses the transaction that leaves.

Invariants:

- Only a sender's last transaction is evicted, so the others stay executable.
- A gapped transaction costs its sender nothing. Gapped transactions therefore have their own small limit, are
  evicted first, never evict an executable one, and expire.

`Mempool` does no I/O and reads no clock: its caller supplies the accounts, the base fee and the time. It is
not thread-safe, and belongs to the chain's event loop. Admission does its slow work in the chain's reader
threads. ``docs/internals/design.md`` explains the design.
"""
