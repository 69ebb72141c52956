"""Holds only `remote._restored`, because users' saved pickles contain its full name."""
