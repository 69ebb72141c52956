"""How errors, log lines and the results of checks reach people.

`error_text` describes any error in one line, and `short_tracebacks` shows one in a notebook. `line_budget`
limits repeated log lines, `lazy_log` delays the import of the logger, and `checks` is a check's result.
"""
