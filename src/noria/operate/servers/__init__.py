"""The servers that run in the foreground until a signal stops them."""
