"""A user's operations on requests and letters.

A `Letter` is the contracts' name for a cross-chain message.
"""
