"""``corral topic produce`` and ``consume``, with their formats."""
