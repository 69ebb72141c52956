"""Runs a script, a program or a command once for each line of an input file, and resumes such a run.

`map` runs a script on this machine, `job` runs a script or a program on miners, and `native` a command.
Results go to a file or to a callback. Remarks and progress go to a `reporting.Reporter`.
"""
