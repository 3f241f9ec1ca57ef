"""Commands that run and control one server or broker."""
