"""Sources without pages: Python functions, WebAssembly commands, programs and language models."""
