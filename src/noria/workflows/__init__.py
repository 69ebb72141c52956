"""Runs the jobs of a Snakemake workflow as native calls, without a shared disk.

The problem: Snakemake expects each job to see the project's folder, but a jail has only what was sent. A rule
that reads or writes more than it declares would silently give another result.

Terms: a *job* is Snakemake's. It becomes one call, whose *order* has a *step* for each rule, and so several
only in a group. A *stand-in* is a file in the jail with the name, size and time of one that was not sent. A
*side file* is one that a job writes without declaring it.

Flow: `executor` takes a job from Snakemake's scheduler, and `calls` plans its call. For that, `steps` and
`scripts` turn its rules into commands, `limits` fits it to the machines, and the packages `files` and
`software` choose what it gets. The package `jail` runs it. A job that has missed something runs again with
that, and `differences` fails one that has used anything else outside the project. The outputs return,
`results` restores their details, and Snakemake checks them as after a local job.

Invariants:

- Only this machine reads the Snakefile, so parameters and globals cannot differ in a job.
- A job that uses the content of a file that was not sent never counts as successful.
- A miner's answer chooses only among the files and places that the user's workflow points to.
"""
