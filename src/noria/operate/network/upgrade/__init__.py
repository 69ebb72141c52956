"""Schedules hard forks on an existing chain.

A *schedule* gives the time at which each fork begins, and an *upgrade* is the set of forks with one time. All
nodes of a chain need the same schedule. A node that has blocks from after a changed time must delete them and
sync again.

`choosing` picks the new schedule. `local` applies it to a local network, `group` to a member after it has
asked the other `members`, and `single` to one stopped node. `advice` words the warnings about missing forks,
and `scripts` keeps a member from changing its release under a submitted script.
"""
