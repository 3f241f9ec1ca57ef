"""Committed offsets: their requests, records and expiry."""
