"""Requests and letters of `Portal`: where each one is, and the message relayer that carries them.

A `Letter` is the contracts' name for a cross-chain message.
"""
