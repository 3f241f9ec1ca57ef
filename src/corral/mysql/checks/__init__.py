"""What would stop a task or make it go wrong, found before it runs."""
