"""Runs an installed command on miners, once for each line of a file.

A run may be interrupted at any moment, or leave its calls to the miners on purpose. A later command must then
give each line's result without paying for it twice.

Terms:

- A line's *ending* is the outcome of its paid call: its output and files, or its failure.
- A line is *due* if it needs a call, and *open* until it has an ending.
- The *record* is the hidden folder in the output folder that keeps the endings.

The flow:

- `lines` plans the calls, `placeholders` fills their commands, and `running` opens the `record` and the job.
- `map` submits the due lines, records their endings, and delivers these in the order of the lines.
- `detached` stores what a later command needs after ``--detach``, and `collecting` gives those results.

Invariants:

- A miner, or a detached job's order book, keeps a result until its ending is on the disk.
- A line's nonce stays the same until its call has ended, so a repeated order finds the kept result.
- A folder with results or prepaid calls refuses another command, and other files.
"""
