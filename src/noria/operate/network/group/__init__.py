"""A network on several machines: how a member founds, joins, runs and leaves it."""
