"""The machines of a group, by the names that people know.

`asking.py` asks the machines about themselves. `known.py` remembers their answers for the hours in which they
are off, and lets messages use the names.
"""
