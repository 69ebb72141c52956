"""The large values of Python calls, which travel as files and so need nothing new of a miner.

`stored.py` copies a value to the disk when a call is submitted. `packing.py` refers to it in the payload, and
`returned.py` reads the data that a result has in its appendix. `arguments.py` gives a long argument the same
bytes in every call, and `plain.py` finds such data within objects and globals.
"""
