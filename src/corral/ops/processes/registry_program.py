"""A schema registry as a program in the background."""

from __future__ import annotations

import ssl
from pathlib import Path
from typing import TYPE_CHECKING

from corral.ops.errors import OpsError
from corral.ops.processes.background import Program
from corral.ops.processes.pidfile import PidFile
from corral.ops.processes.server_arguments import LOOPBACKS
from corral.ops.processes.server_status import ServerStatus
from corral.registry.config import read_config
from corral.system import timeouts
from corral.system.child_python import python_command
from corral.system.http.client import fetch
from corral.system.net.address import Address
from corral.system.settings.errors import ConfigError
from corral.system.tls.contexts import TlsSettings, make_context

if TYPE_CHECKING:
    from corral.ops.processes.server_arguments import ServerArguments
    from corral.registry.config import RegistryConfig


def pid_file_for(path: Path, args: ServerArguments) -> PidFile:
    """A registry has no data directory, so pid file and log are beside its configuration by default."""
    return PidFile(Path(args.data_dir or path.parent) / f"{path.stem}.pid")


def registry_program(path: Path, args: ServerArguments) -> Program:
    """The registry of a ``schema-registry.properties``. Raises OpsError."""
    options = {name: value for name, value in (("port", args.port), ("address", args.host)) if value is not None}
    try:
        config = read_config(path, None, options)
        context = _probe_context(config)
    except ConfigError as error:
        raise OpsError(str(error)) from error
    address = Address(LOOPBACKS.get(config.http.address, config.http.address), config.http.port or 0)

    def ask() -> ServerStatus:
        url = f"{'https' if context else 'http'}://{address}/readyz"
        try:
            response = fetch(url, timeout_s=timeouts.request_s(), max_bytes=4096, context=context, uses_proxy=False)
        except OSError:
            return ServerStatus(str(address), kind="registry")
        return ServerStatus(str(address), True, "registry" if response.is_success else None, kind="registry")

    pid_file, words = pid_file_for(path, args), [f"--{name}={value}" for name, value in options.items()]
    return Program(
        command=tuple(python_command("-m", "corral", "registry", *words, "--", str(path))),
        address=address,
        pid_file=pid_file,
        log_file=pid_file.path.with_suffix(".log"),
        directories=(pid_file.path.parent,),
        ask=ask,
    )


def _probe_context(config: RegistryConfig) -> ssl.SSLContext | None:
    """The probe sends no secret, and a certificate rarely names the local address, so it is not verified."""
    if config.tls is None and config.http.certificate is None:
        return None
    context = make_context(config.tls or TlsSettings(), is_server=False)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
