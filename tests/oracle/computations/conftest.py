from tests.oracle.sources.conftest import sandbox  # noqa: F401
