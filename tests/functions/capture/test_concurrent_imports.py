"""A call is captured while the job's thread imports modules."""

import sys

from noria.functions.capture.origins import _standard_modules


def test_an_import_during_the_search_of_the_standard_library_is_harmless(monkeypatch):
    class Importing(str):
        def partition(self, separator):
            monkeypatch.setitem(sys.modules, "imported_meanwhile", sys)
            return super().partition(separator)

    monkeypatch.setitem(sys.modules, Importing("imports_another"), sys)
    assert "os" in _standard_modules(-1)
    assert "imported_meanwhile" in sys.modules
