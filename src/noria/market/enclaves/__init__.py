"""The requester's trust in enclaves: the user's rule, and the checks of a miner's evidence."""
