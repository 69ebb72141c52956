"""Units of work: their ids, inputs, execution and receipts (protocol 2 and 3).

A *unit* is one run of a WebAssembly program with an input and a limit on its *fuel*, the sandbox's measure of
computation. Its status, output and fuel are the same on every machine, so anybody can check a miner's claim
by running the unit again. A *runtime* is a program that runs Python code from its input. *Guest* code runs
inside that sandbox, and the *host* is the ordinary process around it.

`workers` runs a unit in one of the processes of `pool`, on a runtime that `runtimes` has installed. Inside
the Python runtime, `guest` rebuilds the function that `noria.functions` has captured, calls it and encodes
the result. `science_guest` adds arrays and tables, and a call can bring more from `carried` and
`science_patches`.

`units` has the ids, the receipt that holds a miner's claim, and batches of receipts. `blobs` stores inputs
and outputs by their hashes. `files` describes the folder that a unit reads, and the files that it returns.
`distributions` follows the requirements of installed packages, and `reports` splits an output's parts.

Much of this package is hashed, so an edit can change ids even if it touches only a comment:

- Every byte of `guest` and `science_guest` is part of a runtime's program id.
- The text, and often the line numbers, of `carried` and ``*_guest.py`` are part of units' inputs. So are
  the compiled `science_patches`.
- Native calls carry the bytecode of `foreign_errors`, `frequency_names` and `science_forms`.

A pool has one thread for each of its worker processes.
"""
