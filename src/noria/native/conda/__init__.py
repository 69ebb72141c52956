"""Conda environments that calls bring: the client solves them, and a machine installs each lock once."""
