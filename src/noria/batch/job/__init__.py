"""Runs the inputs of a script or a program on miners.

`batch_job` opens and closes the job. `script` and `map` run a script's lines, and `program` a WebAssembly
program's inputs. `groups` lets short lines share units. `audit` replaces the results of a miner that is
caught cheating, `confidential` keeps a resumed run from losing its protection, and `outputs` tells
``noria web`` where the results are.
"""
