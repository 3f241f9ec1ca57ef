"""Commands for the files of a coordination server."""
