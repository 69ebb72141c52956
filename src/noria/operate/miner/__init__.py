"""A miner: its folder, its registration, its bond and the node that it runs."""
