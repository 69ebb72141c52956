"""Verifies checkpoints and headers without executing blocks. Uses no clock and no socket."""
