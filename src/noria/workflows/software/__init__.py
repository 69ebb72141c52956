"""Gives a job the programs, packages and settings that it would have on the user's machine.

`environments` finds a job's conda environment. Those that exist here are copied exactly: see `created` and
`activated`. Without one, `packages` follows the code's `imports` to the packages beside Snakemake. Those that
no index has are `carried` as files. `variables` and `settings` cover the rest of the user's `session`, and
`reruns` lets a changed environment rerun its rules.
"""
