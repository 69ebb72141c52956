"""The oracle: sources, signed observations, feeds and the panel of reporters."""
