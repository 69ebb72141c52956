"""Where a wallet's money comes from.

`public_faucets.py` asks the faucets of a public network, and `sponsors.py` the issuer of a group's
invitation. A submitted script has only its `purse.py`, which nobody refills.
"""
