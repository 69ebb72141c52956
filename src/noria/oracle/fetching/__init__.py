"""Fetches pages that third parties have chosen. ``docs/oracle-fetching.md`` lists the rules."""
