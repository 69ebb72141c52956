"""The consensus chain: block import, fork choice, finality, certificate checks and validator duties."""
