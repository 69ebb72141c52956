"""A requester's jobs as the journal and the chain record them: list, explain, dispute and close them."""
