"""The consumer and the producer of ``corral topic``, which keep every byte of a record as it is."""
