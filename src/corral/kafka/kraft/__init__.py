"""The data of a stopped KRaft cluster: reading its metadata log, and importing the result (docs/kafka/takeover.md)."""
