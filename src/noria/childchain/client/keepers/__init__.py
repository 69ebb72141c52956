"""The user's dealings with the keepers of a kept child.

``consent.py`` demands that the user names the keepers before money goes there. ``reports.py`` asks them,
through the clients of ``directory.py``, and ``hearing.py`` checks what they report. ``missing_batches.py``
gets a leaving user past a batch that no node supplies.
"""
