"""Logging in to a server that does not respond."""

import socket

import pymysql
import pytest

from corral.mysql import servers
from corral.system import timeouts


def test_keepalive_is_set_before_the_greeting(monkeypatch):
    watched = []
    monkeypatch.setattr(servers, "_watch", lambda raw: watched.append(raw.getpeername()))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        with pytest.raises(pymysql.OperationalError, match="no connection"):
            servers.connect(servers.Address(*silent.getsockname()), read_timeout=0.05)
        assert watched == [silent.getsockname()]


def test_a_login_without_a_greeting_ends(monkeypatch):
    monkeypatch.setattr(timeouts, "connect_s", lambda: 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(pymysql.OperationalError, match="timed out"):
        servers.connect(servers.Address(*silent.getsockname()))
