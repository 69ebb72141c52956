"""The user's files as the folders of units, and the files that units return. See `docs/guide/files.md`.

A call runs on another machine, and sees only its own *folder*: the files of the option ``files=``, and those
of its `Path` arguments. Its new files return with its result. A *tree* is what one named path holds, and a
*mount* is a tree at its place in a folder. A path that cannot keep its name arrives below an *alias*.
*Scratch space* is an empty folder: a call without files has none, and runs a second time with it if it failed
for lack of one.

`ExecutorFiles` (`executor_files.py`) is the entry point, and `map_files.py` applies it to a map:

- Sending: `named_files.py` has the paths that every call gets. `inputs` finds, names and hashes these and a
  call's own, and joins them into a folder. `outside.py` covers paths outside the current folder, and `hub`
  the caches of Hugging Face and PyTorch.
- Returning: `UnitFiles` (`unit_files.py`) stays with a unit until its result. `renaming.py` restores the
  script's names in that result, and `output.py` writes its files, or `delivery` those in the places of
  ``writes=`` (`places.py`). `turns.py` and `place_turns.py` repeat a call whose copy is outdated.
  `protected.py` limits the place ``.``. `views.py` gives a view further files, and the ``outputs=`` that
  `declared.py` has checked. `kept.py` takes all files that have no other place.
- Warning: each call reports what it looks for (`report.py`). `diagnostics` warns if its result may differ
  because of a file that was not sent, and explains its errors.

Invariants:

- `inputs/selection.py` alone decides which files of a folder are sent.
- A unit with a folder holds one call. Grouped calls would see each other's files.
- Miners choose the names of returned files. These stay inside the output folder and the places of
  ``writes=``, and cross no unnamed link. They replace files only in those places. With ``outputs=``,
  they stay inside the declared paths, and a returned link leads only to what the miner has had.
- A call's report leads only to messages and `stamps.py`, except for removals and ``mirror``'s execute bits.
  Observing changes neither its random numbers nor its resume key.

The thread that submits a call lists and hashes its files. The thread that completes its future writes the
returned ones.
"""
