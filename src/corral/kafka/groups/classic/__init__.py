"""Classic groups: one member computes the assignment."""
