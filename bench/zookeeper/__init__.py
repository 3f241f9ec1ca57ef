"""Measurements of the coordination service and its clients."""
