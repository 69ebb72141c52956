"""The computing market: contract bindings, the work protocol, and the miner's and requester's sides."""
