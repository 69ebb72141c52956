"""The cases in which Noria may say what stayed behind, instead of giving a forked process's result."""

import re

from tests.calls.cases import Case

VALUE_IN_READER = "new_global|thread_local|environment_late|environment_computed|argv_late"
VALUE_IN_HELPER = "defaultdict|registry|method|dispatch|argv_early|argparse_late"
"""Holders whose value is a constant in a function, so that an edit changes that function's code."""
NO_COPY = "(connection/|generator/(?!assignment))"
EVERYWHERE = {
    "/(numpy_)?random/(?!.*/(submit|dask)/no_path/)": "several calls would draw the same numbers",
    "/environment_(late|computed)/(assignment|between_calls)/": "only env= sends variables",
}
REFUSALS = {
    "native": EVERYWHERE
    | {
        f"^script/{NO_COPY}": "Python cannot copy a running generator or an open connection",
        "/generator/(mutation|between_calls)/": "so its module is imported again, and it would start anew",
        "/(connection|generator)/edited/": "that import would run other code",
    },
    "sandbox": EVERYWHERE
    | {
        f"/{NO_COPY}": "Python cannot copy a running generator or an open connection",
        "/with_lock/": "a lock has no encoding",
        "/pydantic/": "no runtime has its compiled core",
        "/computed_name/": "only the globals that code names are sent",
        f"/({VALUE_IN_READER}|{VALUE_IN_HELPER})/edited/": "the loaded code's source is gone",
        f"/({VALUE_IN_READER})/reload/(direct|from|star)/": "so is that of a function from before a reload",
    },
}
"""For each tier, patterns for the names of the cases that may fail, each with its reason."""
WARNINGS = {
    "native": {
        "/connection/(mutation|between_calls)/": "the module is imported again, and opens a new connection",
        "^script/library_call/|/library_call/(assignment|between_calls)/": "the script is not repeated",
        "/library_call/.*/(?!set_zone|add_domain|update)[^/]+$": "nor a call that may have other effects",
        "/library_call/edited/": "the statement's source is gone",
    },
    "sandbox": {
        "/library_call/(?!initializer)": "the sandbox repeats no statement",
    },
}
"""The same for the cases that may differ with a warning. Their state lies inside a library, where Noria sees
neither the change nor its use, so an error would also stop the many programs that are right."""


def is_allowed(tier: str, case: Case, outcome: str) -> bool:
    patterns = (REFUSALS if outcome == "refused" else WARNINGS)[tier]
    return any(re.search(pattern, case.name) for pattern in patterns)
