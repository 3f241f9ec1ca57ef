"""Decimal numbers as Kafka Connect and Confluent's serializers encode them."""

from __future__ import annotations

from decimal import Decimal


def decimal_text(unscaled: bytes, scale: int) -> str:
    """The exact digits of a big-endian two's complement integer, divided by ten to the power of ``scale``."""
    number = Decimal(f"{int.from_bytes(unscaled, 'big', signed=True)}e{-scale}")
    # A damaged scale must not produce gigabytes of zeros.
    return f"{number:f}" if abs(scale) <= 1000 else str(number)
