"""Benchmarks of computing: the market, the sandbox, the native tier, models and hosting."""
