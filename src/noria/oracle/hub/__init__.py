"""Typed bindings of `OracleHub`, `OracleFeed` and `ReporterRegistry`."""
