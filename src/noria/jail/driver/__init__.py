"""Drivers: scripts that run in a member's jail and send their calls from there, while their owner is away.

The *owner* submits a script to a *host* as one detached call of the *outer job*. This package is the host's
side. `noria.native.driver` has the driver's account and its money.

`hosting` accepts the order, and `supervisor` starts the jail, again after each restart. `support` adds what
that jail has beyond a call's, and `members` leads its connections to the group. `requests` gives the owner
the log and the files, which `store` keeps. `terms` has the names and limits on which both sides agree.

Only the node records a driver's end, and nothing that the script can change enforces a limit.
"""
