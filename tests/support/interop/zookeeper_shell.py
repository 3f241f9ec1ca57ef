"""The command line of Corral's shell."""

from __future__ import annotations

from typing import Final

from tests.support.interop.peers import APACHE_JARS, HERE, java

SHELL: Final = (*java(APACHE_JARS, HERE / "java"), "org.apache.zookeeper.ZooKeeperMain")
