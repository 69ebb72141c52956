"""Networks on one machine, and groups of several machines."""
