"""Client ports and transports, with TLS and limits on new connections."""
