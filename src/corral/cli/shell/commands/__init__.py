"""The shell's commands, except those for subtrees."""
