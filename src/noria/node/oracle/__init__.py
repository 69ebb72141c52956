"""The oracle in a node: its settings, the reporter, and queries to the panel."""
