"""The parts of a receipt file. `noria.client.receipt_files` saves and verifies whole files.

`format.py` defines the JSON document and its limits, and `enclaves.py` the part that shows which enclave ran
a unit. `batches.py` adds the batches that prove a payment, and `payments.py` checks that payment on chain.
"""
