"""Requests and letters of `Portal`: where each one is, and the courier that carries them."""
