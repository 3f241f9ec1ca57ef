"""Keeps the schema ids in records meaningful when a move or a restore takes them to another cluster."""
