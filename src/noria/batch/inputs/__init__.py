"""Reading the inputs of a map: JSON Lines, JSON documents, and tables."""
