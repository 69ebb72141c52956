echo from a helper
