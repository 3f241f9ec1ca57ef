"""Encodes and sends the client's operations, also those that take several requests."""
