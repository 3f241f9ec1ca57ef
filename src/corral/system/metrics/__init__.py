"""Metrics: counters and summaries, rates, and their export to Prometheus and OpenTelemetry."""
