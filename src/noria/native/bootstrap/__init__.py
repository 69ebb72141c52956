"""The code that a client sends with each Python call, and that runs in the jail."""
