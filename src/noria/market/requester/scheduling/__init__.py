"""Give the units of a verified job to its miners, and react to their answers and to their silence."""
