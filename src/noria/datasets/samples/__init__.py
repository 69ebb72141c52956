"""Invent a public sample of a data set, and check one that the owner gives."""
