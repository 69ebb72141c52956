"""The message relayer that an operator's node runs (docs/operate/child-operating.md)."""
