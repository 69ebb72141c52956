"""Building blocks for all other packages: hashes, RLP, keys, amounts, hexadecimal text and addresses.

This is the lowest layer, which imports no other package of Noria. Each module can be read on its own.

- Values of the protocol: `hashes`, `keys`, `addresses`, `rlp`, and `sum_tree`, the Merkle tree of a batch.
  Byte strings stay plain `bytes`, and `types` gives them distinct types for the type checker.
- Text in both directions: `amounts`, `hexes`, `sizes`, `times`, `formatting` and `text`. `decoding` turns
  a user's bytes into text.
- Errors: `errors` has the base classes, and `differences` the option ``allow``.
- Retries and untrusted input: `backoff`, `json_limits` and `seals`.
- Other machines: `releases` has the rule that work needs one release on both sides.
- Inside a user's script: `syntax` parses source without warnings, and `global_generators` imports modules
  without changing the script's random numbers. `voice` gives the user notes and warnings.

The subpackages:

- `concurrency`: tasks, semaphores and subscriptions for asyncio, and helpers for threads.
- `diagnostics`: the wording of errors, limits on log lines, and the results of checks.
- `disk`: atomic files, file locks and SQLite.
- `http`: bounded requests, and the headers of retries and proxies.
- `internet`: the names and addresses to which a machine may connect for a stranger.
- `machine`: the share of a machine that its owner lends to jobs.
- `system`: everything that differs between Linux and macOS.

Amounts are exact integers in wei. A parser of untrusted input bounds its size, and raises a named error.
Worker processes import some of these modules at each start, so those modules keep their imports few.
"""
