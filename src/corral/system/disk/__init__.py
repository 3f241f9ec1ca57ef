"""Files and their durability: system calls, background syncs, directory locks, descriptor limits."""
