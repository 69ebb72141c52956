"""Benchmarks that compare Noria with a baseline in the same run on the same machine."""
