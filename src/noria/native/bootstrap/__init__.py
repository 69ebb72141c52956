"""The code that a client sends with each Python call, and that runs in the jail.

A miner knows nothing about pickles or the user's modules. Each call therefore brings a zip file with the
bytecode of this package, the *bootstrap*, so a stored call still runs after an update.
`noria.native.packed_bootstrap` packs it, and `docs/internals/images.md` gives the format of what follows it.

Terms:

- The *image* is the part of the user's modules that a call needs. It is a stack of *layers*, each of which
  is one pickle.
- A *miss* is something that a call has asked for and not found, such as a module, a variable or a file.

The flow of a call:

- The jail's worker calls `entry.main`, which installs the import hooks of `modules.py` and `misses.py`.
- `runner.py` loads the image (`layers.py`), whose pickles fill the copies of modules (`copies.py`) with the
  help of `rebuild.py`, `systems.py` and `settings.py`.
- `calls.py` and `chunks.py` keep the calls of one unit apart, and `results.py` encodes their outcomes.
- `printing.py` returns the calls' standard output with their result, if the user asks for that.
- `zone.py` sets the time zone, and `script_changes.py` notices changed globals that are dropped.
- Large values arrive as files (`segments.py`), and return in one (`appendix.py`).
- `storages.py` pickles the memory of tensors, and `tensors.py` returns them without a pickle.
- `torch_state.py` adds what the pickles of models and tensors omit.
- `torch_modes.py` applies `no_grad`, and `repeat.py` undoes a call that turns out to need gradients.
- `misses.py` and `lookups.py` report the misses, so that the client can raise or warn.
- `builds.py` compares the miner's wheels with the client's.

Invariants:

- A unit's id covers the bytecode of every other file here, with its docstrings and line numbers. After any
  edit, a resumed job no longer finds the results that miners have kept for it.
- Saved pickles contain the names of these modules and their functions, so none may be renamed.
- In the jail, `noria` has only the modules that the bootstrap brings.
"""
