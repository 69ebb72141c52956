"""Captures the data and objects of the scientific runtime's packages.

`writer` encodes arrays and tables, and `libraries` captures other objects, such as estimators and random
generators. It also lets unfitted models cross a difference of versions, and `toolz` sends objects of
``cytoolz`` as those of its pure Python twin.
"""
