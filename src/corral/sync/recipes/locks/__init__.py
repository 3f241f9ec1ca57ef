"""The blocking twins of :mod:`corral.recipes.locks`."""
