"""The way of a call from an executor to a unit: one dispatcher, and the backends that it drives."""
