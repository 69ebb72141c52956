"""The side of a data set's owner: its rules, its private folder and the service that answers requests."""
