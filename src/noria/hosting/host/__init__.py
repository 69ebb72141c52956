"""A miner's side of hosting: the replication rules, the store and their driver."""
