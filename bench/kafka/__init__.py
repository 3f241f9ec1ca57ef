"""Measurements of the broker and the mover."""
