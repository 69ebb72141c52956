"""Benchmarks of the chain: its engine, RPC, consensus, children and oracle."""
