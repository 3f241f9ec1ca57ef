"""The command line of Corral's shell."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from tests.support.interop.peers import APACHE_JARS, HERE, java

if TYPE_CHECKING:
    pass

SHELL: Final = (*java(APACHE_JARS, HERE / "java"), "org.apache.zookeeper.ZooKeeperMain")
