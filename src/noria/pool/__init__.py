"""`noria.Pool`: the interface of `multiprocessing.Pool` over an executor's dispatcher.

A program that uses a process pool relies on more than the results: `imap` returns before its items exist,
callbacks run one at a time, and a failed item does not end an iterator. `Pool` therefore has the two threads
of the standard pool:

- The **task thread** starts the calls of the asynchronous maps, one map after the other. It waits for the
  generators of `imap`, which may block. A synchronous map starts its calls in the caller's thread.
- The **result thread** completes the results and runs their callbacks. The executor's own threads only post
  to it, so no code of the user can stall a job.

`pool.py` has the methods and the pool's states, and `executors.py` turns its keywords into an executor.
A map is a `MapFeeder` (`feeding.py`), which hands the outcome of each group of calls to a `PoolResult` or a
`PoolIterator` (`results.py`). `differences.py` warns where a process pool would have computed something else.

`delivery.py` knows the unfinished tasks, and `threads.py` has the class of both threads.
`waiting_calls.py` turns many ``apply_async`` calls into a map.

Terms:

- *Miners* are other people's machines, which run the calls for payment in the chain's currency, NOR. A *job*
  is an executor's budget on the chain, with the miners that it has hired.
- The *sandbox* runs Python in WebAssembly. It gives the same result on every machine, so a result can be
  verified by running the call again. A *jail* is an isolated ordinary process, which runs any package but
  cannot be verified. Calls in a jail are *native*, and only a `NativeExecutor` makes them.
- A *task* is one ``apply`` or map. A *group* is the consecutive calls of a map that start together. Its
  outcome is a `Chunk`: the values up to the first failed call, and that call's error.
- A *unit* is one run in a sandbox or a jail. A group is one unit, unless its calls cannot run together.

Every task ends exactly once: it completes when all its calls are delivered, or it is abandoned by
``terminate`` or Ctrl-C. Abandoning a task stops its calls, because the user would pay for results that nobody
reads.
"""
