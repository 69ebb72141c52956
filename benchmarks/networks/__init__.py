"""Benchmarks of networks: gossip, sync, light clients, relays and pages."""
