"""Units of work: their ids, inputs, execution and receipts (protocol 2 and 3).

- `units` has a unit's ids, the receipt that holds a miner's claim about it, and batches of receipts.
- `blobs` is a content-addressed store on disk.
- `files` describes the folder that a unit reads, and the files that it returns.
- `workers` runs units in a pool of processes.
- `functions` and `capture` serialise Python code as the input of a unit; `runtimes` installs its interpreter.
- `preludes` adds the guest code of the files ``*_guest.py`` to such an input.
"""
