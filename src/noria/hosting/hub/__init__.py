"""The bindings of `Hosting`: its calls, its views and the arithmetic of its money."""
