"""Seeded outages of three real nodes under a transactional Java application: ``python -m bench.kafka.outages``."""
