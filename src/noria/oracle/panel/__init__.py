"""The work of the panel's members: rounds, signatures, records and duties."""
