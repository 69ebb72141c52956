"""Models from this machine's caches, which ``files=["hf://name", "torch://name"]`` gives to native calls.

`cache.py` knows the layout of Hugging Face's cache, and `torch_cache.py` that of PyTorch's. `sent.py` makes a
read-only cache for calls from the named models, and `advice.py` explains what a call has missed there.

Invariants:

- Only named models are sent. Links lead only to the cache's blobs, so the token beside it stays here.
- Models lie outside a call's working folder. Calls with them still share units, and a warm jail keeps them.
- Nothing here imports those libraries or opens a connection.
"""
