"""Benchmarks of child chains, and of the applications that span chains."""
