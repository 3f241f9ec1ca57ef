"""JAAS sections for Kerberos."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

MODULE = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true"


def section(name: str, principal: str, keytab: Path) -> str:
    return f'{name} {{ {MODULE} principal="{principal}" keyTab="{keytab}"; }};\n'
