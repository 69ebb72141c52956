"""A miner's entry in the registry contract, from its first bond until it leaves.

`registration` and `client` change and read the terms, and `ask_price` compares the price with the market's.
`bonding` raises the bond, `resume` ends a pause after a fault, and `leaving` gets the bond back. `voters`
says whether finality still needs the votes of a miner that leaves.
"""
