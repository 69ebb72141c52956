"""Runs a script, a program or a command once for each line of an input file, and resumes such a run.

This is the work behind ``noria run`` and ``noria job run``. A *map* is one run over all inputs. A *line* is
one input, whether it is a line, a table's row or an element of JSON. A *unit* is the sandboxed run for one
line, and a *record* is its result as JSON. The package is unrelated to batches of receipts.

- `inputs` reads the lines, and `folder` provides the files that each unit sees and saves those that it
  returns.
- `script` and `program` make one unit, and `units` runs one alone. `tasks` and `unit_io` give a program's
  inputs their output files.
- `map` runs a script's lines through a `MapRunner`, and writes their records to `results`. Its own runner
  uses this machine, and that of `job` uses miners.
- `native` runs an installed command instead, and keeps a record of its own.
- `halt` ends a run at its first failure, if the user wants that.
- Remarks and progress go to a `reporting.BatchReporter`.

A record holds its unit's id, so a later run reuses it only for the same code, input, files and fuel limit.
That id is the same on this machine and on miners. A line that has failed has a record, but one that could not
run has none, so the next run tries it. A call's files are saved before its record, so a kill loses none. The
input and output files are opened before a job begins to cost money.

The functions block, and run in the caller's thread, while worker processes or an executor run the units. Only
`native` writes its record in the callbacks of futures.
"""
