"""The jail in which native calls run, and the limits that end them."""
