"""Tool calls and JSON answers: a grammar guides the model, and a validator judges what it wrote."""
