"""Benchmarks of the chain: its engine, RPC, consensus and oracle."""
