"""The script's state beyond the globals that a call names: send it, or tell the user that it stayed behind.

Each part adds steps only to a call that can see its state, so that other calls keep their unit ids.
"""
