"""Lingering: a finished program leaves its job open for a while, and the next one adopts it."""
