"""Repeat a failed native call, from its last checkpoint. See `docs/reference/compute/checkpoints.md`."""
