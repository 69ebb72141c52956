"""Decides which of the project's files a job gets, and which of its side files return.

The problem: rules read and write more than they declare, but a project also holds files that no miner may see
or change.

Terms: a job *misses* a file if it reads its stand-in. A change is *lost* if it does not return.

Flow: before a call, `choice` takes the files to send from `inputs` and `sources`, `listing` names the rest,
and `fence` what lies around the outside ones. After it, `misses` learns what a repeat needs, `side_files`
returns what it can, and `undeclared` remembers that and the lost changes.

Invariants:

- `graph` alone decides what a miner can obtain or write beyond the declared files.
- Nothing that a miner has written or reported names a further file to send.
- Each lost change causes a warning, and a later job that needs it fails.
"""
