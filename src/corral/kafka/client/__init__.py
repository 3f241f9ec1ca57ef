"""The asyncio client of Kafka's protocol, for the brokers themselves and for all tools."""
