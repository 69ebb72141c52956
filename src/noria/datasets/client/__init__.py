"""The researcher's side: pay for a question once, and collect its answer or its refund."""
