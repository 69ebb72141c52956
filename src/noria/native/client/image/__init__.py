"""Copy the user's loaded modules for a native call. See `docs/internals/images.md`."""
