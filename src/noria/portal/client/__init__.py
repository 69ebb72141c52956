"""A user's operations on requests and letters."""
