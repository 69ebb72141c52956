"""The account and the money of a driver: a submitted script, which `noria.jail.driver` runs on its host.

A driver has an account of its own, whose key follows from the owner's wallet (`account`). It pays its jobs
from a *purse*, and shows other miners a *grant*, with which they count it as its owner. Afterwards the owner
*settles*: it closes the driver's jobs, and takes back what is left (`purse`). In the driver's jail, `inside`
and `client` prepare the account and run the script, and `background` watches what that leaves running.

The wallet's key and the invitation never leave the owner's machine. The host can take the purse, and can use
the owner's turn while the grant lives, but gets nothing else.
"""
