"""Runs an installed command on miners, once for each line of a file.

`lines` plans the calls, `running` opens the job, and `map` submits them. `record` keeps each line's *ending*,
the outcome of its paid call, in the output folder. A miner keeps a result until its ending is on the disk, so
the same command resumes after a crash without paying twice. `detached` lets the calls go on without the
command, and `collecting` gives their results later.
"""
