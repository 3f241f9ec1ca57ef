"""What a move stores about itself in the target: checkpoints, offset ranges, cutovers and workers' reports."""
