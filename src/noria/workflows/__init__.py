"""Runs the jobs of a Snakemake workflow as native calls, without a shared disk.

The problem: Snakemake expects each job to see the project's folder, but a jail has only what was sent. A rule
that reads more than it declares would silently give another result.

Terms: a *job* is Snakemake's. It becomes one call, whose *order* has a *step* for each rule, and so several
only in a group. A *stand-in* is a file in the jail with the name, size and time of one that was not sent.

Flow: `executor` takes a job from Snakemake's scheduler. `steps` turns its rules into commands, with `scripts`
for those that have a script or a ``run:`` block. `inputs` chooses the files to send, and `listing` names the
rest of the project. The `carried` packages, which no index has, are among the files. In the jail, `guest`
lays `links` and `stand_ins`, and runs the steps. The declared outputs return, and Snakemake checks them
as after a local job.

Invariants:

- Only this machine reads the Snakefile, so parameters and globals cannot differ in a job.
- A job that uses the content of a file that was not sent fails, and names it.
- A miner's answer never decides which files are sent or written.
"""
