"""Starts what Noria is compared with: anvil, Dask, llama.cpp and its own earlier revisions."""
