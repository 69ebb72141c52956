"""Runs an installed command on miners, once for each line of a file.

A run may be interrupted at any moment, or leave its calls to the miners on purpose. A later command must then
give each line's result without paying for it twice.

Terms:

- A line's *ending* is the outcome of its paid call: its output and files, or its failure.
- A line is *due* if it needs a call, and *open* until it has an ending.

The flow:

- `lines` plans the calls of a `command`, `placeholders` fills them in, and `running` connects the executor.
- `store` keeps the results in the executor's resume folder, and `record` the command that they belong to.
- `map` submits the due lines, and delivers their endings in the order of the lines.
- `detached` stores what a later command needs after ``--detach``, and `collecting` gives those results.

Invariants:

- A miner, or a detached job's order book, keeps a result until it is on the disk.
- A line's nonce stays the same until its call has ended, so a repeated order finds the kept result.
- A folder with results or prepaid calls refuses another command, and other files.
"""
