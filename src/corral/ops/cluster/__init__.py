"""Ensembles and clusters of brokers: their files, members and health."""
