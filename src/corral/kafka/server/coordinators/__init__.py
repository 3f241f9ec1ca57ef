"""Connects the group, share and transaction coordinators to the rest of their broker."""
