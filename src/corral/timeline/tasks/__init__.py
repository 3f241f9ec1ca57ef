"""Tasks: each reads topics, and keeps one datasource."""
