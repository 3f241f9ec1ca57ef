"""Servers and brokers in the background: start, stop and status."""
