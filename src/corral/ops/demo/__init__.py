"""``corral demo``: the services, the console and a sample shop, in a temporary directory."""
