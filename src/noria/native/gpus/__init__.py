"""GPUs for native calls. See `docs/reference/operate/gpus.md`."""
