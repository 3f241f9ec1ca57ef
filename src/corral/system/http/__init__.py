"""HTTP: two servers, the guard that both apply, their users, and the client."""
