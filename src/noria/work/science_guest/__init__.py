"""The code inside the `python-science` runtime. Every byte of this package is part of its program id.

The runtime holds this package as `noria_work.science_guest`, so its modules use relative imports.
"""
