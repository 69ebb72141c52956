"""Drivers: scripts that run in a member's jail and deal their calls from there, while their owner is away.

The *owner* submits a script to a *host* as one detached call of the *outer job*. The driver has an account of
its own, whose key follows from the owner's wallet. It pays its jobs from a *purse*, and shows other miners a
*grant*, with which they count it as its owner. Afterwards the owner *settles*: it closes the driver's jobs,
and takes back what is left.

On the host, `hosting` accepts the order, and `supervisor` starts the jail, again after each restart. In it,
`inside` and `client` prepare the account and run the script, and `members` leads its connections to the
group. `requests` and `collection` give the owner the log and the files, which `store` keeps.

Only the node records a driver's end, and nothing that the script can change enforces a limit.
The wallet's key and the invitation never leave the owner's machine. The host can take the purse, and can use
the owner's turn while the grant lives, but gets nothing else.
"""
