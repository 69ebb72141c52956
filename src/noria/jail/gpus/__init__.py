"""GPUs for native calls. See `docs/operate/native.md`.

A call gets whole GPUs, and its jail has no device nodes for the others. `discovery.py` finds those that the
owner lends, `devices.py` chooses a call's, and `claims.py` keeps two jails from having the same one.
`builds.py` refuses packages that would not use them. On the client, `prices.py` chooses the price. `trial.py`
runs `kernel.py` on each GPU for ``noria doctor``.
"""
