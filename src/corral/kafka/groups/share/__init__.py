"""Share groups (KIP-932): members consume the same partitions as a queue."""
