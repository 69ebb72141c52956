"""Maps over many inputs: grouping calls into units, and returning their results in order.

A *unit* is one run in a sandbox, and has a fixed overhead. A map of short calls therefore puts several into
one unit: a *chunk*. The size of a *fixed* chunk is the user's ``chunksize``. That of an *automatic* chunk
follows from the *fuel*, the measured work, of earlier units. A map's *window* is the number of its units that
may be queued or running, which bounds its memory. A *lazy* map consumes its items as its results are read,
and any other map reads them all at the start.

`reading.py` reads the items. `MapRun` (`mapping.py`) keeps the window full, and yields the results in order.
`chunk_sizes.py` sizes automatic chunks by what `call_costs.py` remembers of their function. `chunks.py`
splits a chunk whose calls cannot run together, and shares out the rest of one that stops early.
`input_meter.py` shrinks chunks and windows if the items are large. `call_kinds.py` says which calls count as
the same function, and `call_counter.py` counts them for the progress bar. `partial_results.py` keeps what a
failed map has not delivered.

An automatic chunk must not change any outcome: each call keeps its own result, exception and traceback, and
`noria.functions.preludes.groups` keeps calls from changing each other's values. A map copies its function
once, and `item_globals.py` adds the code and globals that its items lead to, which `item_search.py` finds.
`item_copies.py` copies the items themselves. A lazy map takes each item as ``submit`` would, when it consumes
it. `reading.py` and `contents.py` warn if producing the items changes what the function reads.

The caller's thread starts the first units. Later ones start in the thread that completes an earlier unit, or
in the reader's thread if the map is lazy. The functions marked `sent_from` run in the sandbox. They are part
of each unit's input, so any edit of them changes unit ids.
"""
