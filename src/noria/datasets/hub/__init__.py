"""The bindings of `DataMarket`: its calls and its views."""
