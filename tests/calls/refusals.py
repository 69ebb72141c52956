"""The cases in which Noria may say what stayed behind, instead of giving a forked process's result."""

import re

from tests.calls.cases import Case

VALUE_IN_READER = "new_global|thread_local|environment_late|environment_computed|argv_late"
VALUE_IN_HELPER = "defaultdict|registry|method|dispatch|argv_early|argparse_late"
"""Holders whose value is a constant in a function, so that an edit changes that function's code."""
NO_COPY = "(connection/|generator/(?!assignment))"
CHANGED = "(mutation|between_calls|patch|edited)"
EVERYWHERE = {
    "/(numpy_)?random/(?!.*/(submit|dask)/no_path/)": "several calls would draw the same numbers",
    "/environment_(late|computed)/(assignment|between_calls)/": "only env= sends variables",
}
REFUSALS = {
    "native": EVERYWHERE
    | {
        f"^script/{NO_COPY}": "Python cannot copy a running generator or an open connection",
        f"/{NO_COPY}{CHANGED}/": "so their module is imported again, and lacks the change",
        f"(^script/thread_local|/thread_local/{CHANGED})/.*/joblib": "joblib submits from another thread",
        "^script/library_call/|/library_call/(assignment|between_calls)/": "the script is not repeated",
        "/library_call/.*/(?!set_zone|add_domain|update)[^/]+$": "nor a call that may have other effects",
        "/library_call/edited/": "the statement's source is gone",
    },
    "sandbox": EVERYWHERE
    | {
        f"/{NO_COPY}": "Python cannot copy a running generator or an open connection",
        "/after_submit/argument/.*/(map|chunksize)": "a map copies each item when its turn comes",
        "/library_call/(?!initializer)": "the sandbox repeats no statement",
        "/with_lock/": "a lock has no encoding",
        "/pydantic/": "no runtime has its compiled core",
        "/computed_name/": "only the globals that code names are sent",
        f"/({VALUE_IN_READER}|{VALUE_IN_HELPER})/edited/": "the loaded code's source is gone",
        f"/({VALUE_IN_READER})/reload/(direct|from|star)/": "so is that of a function from before a reload",
    },
}
"""For each tier, patterns for the names of cases, each with its reason."""


def may_be_told(tier: str, case: Case) -> bool:
    return any(re.search(pattern, case.name) for pattern in REFUSALS[tier])
