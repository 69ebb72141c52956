"""Runs the inputs of a script or a program on miners."""
