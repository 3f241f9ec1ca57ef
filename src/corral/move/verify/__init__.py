"""Checks a move with ordinary consumers, independently of the copier."""
