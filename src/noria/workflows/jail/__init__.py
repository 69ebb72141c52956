"""The part of a workflow's job that runs in the jail.

The problem: a rule may be in any language, so only the file system can show what it has missed or changed.

Terms: a *trap* stands for a folder whose names the job was not shown. A *detour* stands for a link that
leaves the project.

Flow: `guest` gets one of the `orders`. It lays the project's `links` and `stand_ins`, runs the steps, if need
be in their `shadows`, and reports their undeclared `changes`.

Invariants:

- These modules import only the standard library, since a job may have no other package.
- No stand-in returns as a result.
"""
