"""Tell whether a call is the same as one of an earlier run, and name what has changed."""
