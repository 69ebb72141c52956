"""The miner of native calls: its members, its offer and the results that it keeps."""
