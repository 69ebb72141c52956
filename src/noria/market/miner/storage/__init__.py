"""What a miner stores: its journal, uploaded inputs and folders, and large outputs.

Strangers upload the data, so each assignment gets only a share of the disk. Claims to payment must survive a
crash, and so must the orders of detached jobs. Any other requester can upload its data again.

A *blob* is a byte string that its hash identifies. A *pinned* blob counts against an assignment's share and
stays in the blob store. An unpinned one is only cached. A *folder* is the set of files that a unit sees: its
*manifest* lists them, and their content is cut into blobs called *chunks*. An input is *weighted* while a
work certificate may still need it, and *idle* if nothing needs it.

- `journal` is the SQLite file with vouchers, receipts and batches. `journal_records` has its rows and
  statements.
- `uploads` receives blobs, manifests and programs, and enforces the share. `pieces` joins their pieces, and
  `blob_cache` keeps the latest blobs in memory.
- `inputs`, `folders` and `outputs` keep the accounts of the three kinds of data within that share.
- `returned` caches the chunks of returned files, which later folders may need.
- `orders` keeps the orders of detached jobs in the journal, with the statements of `order_records`.
- `order_inputs` holds all that the units of one order need, while the miner handles the order.

Invariants:

- The journal applies writes in the order of their calls, and none after one that it has lost. The receipts of
  an assignment thus have no gaps.
- A complete blob has been checked against its id.
- An id alone gives no access to an output or a manifest: neither counts as another job's upload.
- An incomplete upload passes only to another job of the same account.
- The pins and unpins of one assignment happen in order, so that a late unpin cannot undo a pin.

The event loop keeps the accounts of inputs and folders. The journal has one thread for writes and one for
reads, and the folders have one for the disk. `OutputStore` has a lock, because the pool's threads call it.
"""
