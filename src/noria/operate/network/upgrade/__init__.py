"""Schedules hard forks on an existing chain."""
