"""The data behind the web pages. Amounts and sums of fuel are strings, which JavaScript cannot round."""
