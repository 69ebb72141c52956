"""The ``noria`` command, with one module per command group.

Commands import their heavy dependencies lazily so that ``--help`` stays fast.
"""
