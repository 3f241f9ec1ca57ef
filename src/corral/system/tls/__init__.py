"""TLS for both sides: contexts, key stores, handshakes, revocation, a CA for tests."""
