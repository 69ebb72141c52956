"""Runs an installed command on miners, once for each line of a file."""
