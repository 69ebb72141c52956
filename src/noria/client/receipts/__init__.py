"""The parts of a receipt file. `noria.client.receipt_files` saves and verifies whole files.

`format.py` defines the JSON document and its limits, and `enclaves.py` the part that shows which enclave ran
a unit. `payments.py` checks a payment on chain, and `stored.py` reads the receipts that the journal keeps.
"""
