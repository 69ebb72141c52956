"""Statistical disclosure control: find what a result says about a small group of records."""
