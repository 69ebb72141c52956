"""The formats on which a native call's client and its machine agree. See `docs/protocol/native.md`.

`calls.py` and `hints.py` define a unit's input, `outputs.py` its output, and `notes.py` the lines that a
machine adds to its log. `joined.py` puts several calls into one unit. `shapes.py` says which machines fit a
call, and `large_files.py` which returned files a machine keeps in its cache.
"""
