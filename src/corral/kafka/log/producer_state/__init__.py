"""What a log remembers of idempotent producers and transactions (KIP-98)."""
