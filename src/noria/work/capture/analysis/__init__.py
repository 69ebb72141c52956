"""Reads the user's source: what it uses, and where the sandbox would change its result."""
