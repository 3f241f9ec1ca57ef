"""Sockets: listening, connecting, addresses and URLs."""
