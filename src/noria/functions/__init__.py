"""Turns a Python call into the input of a unit, and the unit's output into the call's result.

The sandbox has another Python than the user, and none of the user's modules. Pickles of code do not work
there, and a miner's pickle is not safe to load here. A function therefore travels as source text with copies
of the data that it uses, and its result returns in a format whose decoding runs no code::

    call = capture(math.hypot).call((3, 4))
    output = run_somewhere(call.archive)
    assert decode_result(output, call.classes) == 5.0

Terms:

- To *capture* a function is to record it, with everything that it uses, as an *archive*: numbered steps from
  which the sandbox rebuilds those objects.
- *Guest* code runs inside the sandbox. It stays in `noria.work`, because ids cover its text and its names.
- A *prelude* is a step before the call, which adds guest code that the pinned runtime lacks.

The flow of a call:

1. `captured.py` is the interface. It has `capture` walk the function once, and then each call's arguments.
2. `preludes` adds the guest code that this call needs.
3. `noria.work` runs the unit, here or on a miner.
4. `results` decodes the output.

`zones.py` converts time zones in both directions, `losses.py` refuses values that lose a part, and
`package_metadata.py` finds the metadata that installed packages read while they run. Native calls send
pickles instead (`noria.native`), but share the analysis of source code and the decoding of results.

Invariants:

- The same code and data give the same bytes in every process, because a unit's id and a resume key hash them.
  So do the helpers that are marked with `sent_from`, which must not be edited.
- A call gets a prelude only if it may need it, so that all other calls keep their ids and their fuel.
- What a call needs and cannot get raises `CannotTravel` before any work is paid for.
- An output may be forged. Decoding it takes bounded time and memory.

Everything runs in the caller's thread, and nothing here uses a network.
"""
