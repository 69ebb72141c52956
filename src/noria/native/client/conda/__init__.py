"""The option ``conda``: what a user has written becomes a lock, once.

`recipes` reads a file or a list of packages. `solving` turns such a recipe into a lock, in a process of its
own (`solve_tool`). `lock_files` stores a lock, and `option` joins these steps.
"""

from noria.native.client.conda.option import CondaChoice, CondaLocks, CondaOption, lock_of, source_of

__all__ = ["CondaChoice", "CondaLocks", "CondaOption", "lock_of", "source_of"]
