"""``noria run``: scripts and programs in this machine's sandbox.

`command` checks the options, and runs a `script`, a `program` or a model, without a node and free
of charge. ``noria job run`` shares `file_options` and `display`, so both commands read the same inputs and
print the same results.
"""
