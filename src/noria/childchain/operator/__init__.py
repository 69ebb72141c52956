"""The operator of a child chain: it orders transactions into blocks and commits them to the main chain."""
