"""The part of a workflow's job that runs in the jail.

The problem: a rule may be in any language, so only the file system can show what it has missed or changed.

Terms: a *trap* stands for a folder whose names the job was not shown. The *fence* consists of traps and
stand-ins around the job's outside paths.

Flow: `guest` gets one of the `orders`. It lays the project's `links`, and `stand_ins` for its files and for
the user's `programs`. It runs the steps' `processes` in their `environment`, if need be in their `shadows`,
and fails the job for its `lacks` or `false_paths`. It then reports the undeclared `changes`, Python's vain
`lookups`, the `traces` of all programs outside the project, and what is left in the `scratch` space.

Invariants:

- These modules import only the standard library, since a job may have no other package.
- They import nothing by a computed name. The call would otherwise get each module that its order names.
- No stand-in returns as a result.
"""
