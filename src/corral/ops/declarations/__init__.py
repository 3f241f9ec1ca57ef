"""Topics and users that are declared in Strimzi's files: read them, plan the changes, make them, and export them."""
