"""Warnings and advice for a call whose use of files differs from that of a process on this machine.

Code such as ``if path.exists()`` raises no error for a file that was not sent, and silently computes
something else. Each call therefore reports what it looks for. A miner may have written that report.

- `missing.py` looks on this machine for what a call did not find, and `lookups.py` judges it.
- `lookups.alias_problem` finds code that depends on the folders that an alias hides.
- `references.py` finds the files to which a sent file refers. It runs `hdf5_reader.py` for HDF5.
- `working_names.py` finds absolute names that are valid only in a call.
- `sent_paths.py` says what the calls get.
- `advice.py` corrects the advice of a call's error about a file.
"""
