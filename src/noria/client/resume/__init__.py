"""``resume=``: a script that runs again reuses its finished calls."""
