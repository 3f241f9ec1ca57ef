"""Client connections: framing, buffers, TLS and SASL."""
