"""The source database: its tables, chunks of a snapshot, and transactions that are not final yet."""
