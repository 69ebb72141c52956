"""The machines of a group, by the names that people know.

A machine declares its own name and labels, and may change them. Only its address identifies it.

- `asking.py` asks the machines about themselves.
- `known.py` remembers their answers for the hours in which they are off, and lets messages use the names.
- `choosing.py` reads the user's options, and decides which machine a name means.
- `directory.py` binds an executor's names to addresses.

Invariants:

- A name that could mean two machines is refused, and so is a name whose machine has changed.
- An executor binds a name once. From then on, its jobs and calls know only the address.
"""
