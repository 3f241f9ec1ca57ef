"""Produce requests: decoding, admission to transactions, and the append."""
