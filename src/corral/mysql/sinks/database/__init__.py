"""The sink that applies changes to another database."""
