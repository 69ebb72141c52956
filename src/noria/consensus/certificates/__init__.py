"""Work certificates, which make the lottery an audit (protocol 4.5).

The winning proof selects a piece of the winner's work, which the block shows or names (``certificate.py``).
A large input is listed as chunks (``large_inputs.py``). Nodes run a private sample of this work again
(``sampling.py``), and warn each other with ``alarms.py``.
"""
