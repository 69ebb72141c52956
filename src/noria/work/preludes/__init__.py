"""The steps that run in a Python unit before its call, and the guest code that they install."""
