"""The users of the console. Other web servers read the same file, so the code is in :mod:`corral.system.http.users`."""

from corral.system.http.users import Role, User, make_user, read_users

__all__ = ["Role", "User", "make_user", "read_users"]
