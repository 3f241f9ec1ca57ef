"""Where changes go: a database, topics or a webhook."""
