"""What all measurements share: the two sides, their processes, load programs, tables and plots."""
