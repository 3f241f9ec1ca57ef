"""Compares source and target while both change, and repairs the target."""
