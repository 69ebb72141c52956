"""Python bindings of `ChainHub` and `Gateway` (``docs/child-hub.md``)."""
