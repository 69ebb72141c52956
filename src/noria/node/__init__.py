"""Full and development nodes: service assembly, configuration, gossip, sync, logging and diagnostics."""
