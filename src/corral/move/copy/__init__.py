"""Copies record batches, and accounts for every offset."""
