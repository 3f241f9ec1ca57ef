"""Fast leader election."""
