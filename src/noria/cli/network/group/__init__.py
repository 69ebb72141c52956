"""The commands for a network on several machines."""
