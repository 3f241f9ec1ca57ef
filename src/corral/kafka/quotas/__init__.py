"""Client quotas: where they are stored, and how they throttle."""
