"""Decodes and checks the results that the sandbox returns.

A unit's output comes from a miner, who may have forged it. Decoding it must therefore run none of the miner's
code, and must take bounded time and memory. The output is a value, an exception, or the values of a *group*
of calls that shared one unit.

`decode.decode_result` is the entry. It uses these files:

1. `notices` removes the warnings that precede a value, and raises them.
2. `parts` rebuilds the *parts* of a value: the objects that the runtime's own codec cannot encode, such as
exceptions and subclasses of builtin types.
3. `decoder` reads each encoded value, and charges it to one `Budget` for the whole output.
4. `tables` rebuilds the user's subclasses of pandas' tables.
5. `misses` explains a *miss*: a global, module or variable that the call looked for, and that was not sent.

Afterwards, `positions` gives NumPy's indices, which have 32 bits in the sandbox, their usual 64 bits.

Invariants:

- Only classes that were sent with the call, and a fixed choice of library classes, are instantiated. The
  user's constructors do not run.
- A pickle is never loaded here. The caller gets a stand-in for it.
- No result becomes a `pathlib.Path`, because the next call would upload that file.
- A miss only chooses among messages. Nothing is sent because a miner says that it was missing.

Everything runs in the thread that calls it.
"""
