"""The option ``conda``: what a user has written becomes a lock, once.

A *recipe* leaves versions open, and a *lock* names each file with its hash. Only the client solves, so all
miners install the same files.

`recipes` reads a file or a list of packages, and `pip_section` what a file asks of pip. `solving` turns such
a recipe into a lock with py-rattler (`solve_tool`), and `pip_solving` adds the wheels with uv. Each solver
has a process of its own (`solver_process`). `built` keeps the packages that have no wheel on an index,
`lock_files` stores a lock, and `option` joins these steps.

A lock names no server, and lasts until its recipe changes. A package's code runs on the client only if it
must be built.
"""

from noria.native.conda.option import CondaChoice, CondaLocks, CondaOption, lock_of, source_of

__all__ = ["CondaChoice", "CondaLocks", "CondaOption", "lock_of", "source_of"]
