"""How a move logs in at clusters."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from corral.cli.messaging.client_properties import read_client_properties
from corral.cli.messaging.direct import security
from tests.support.kafka.token_server import TokenServer, token

if TYPE_CHECKING:
    from pathlib import Path


def test_client_properties_with_tokens(tmp_path: Path) -> None:
    properties = tmp_path / "client.properties"
    with TokenServer() as server:
        server.tokens["mover"] = token("mover")
        properties.write_text(
            "security.protocol=SASL_PLAINTEXT\n"
            "sasl.mechanism=OAUTHBEARER\n"
            f"sasl.oauthbearer.token.endpoint.url={server.url}/token\n"
            "sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
            ' clientId="mover" clientSecret="secret";\n'
        )
        login, tls = security(read_client_properties(properties))
        assert tls is None
        assert login is not None
        exchange = asyncio.run(login.begin("127.0.0.1"))
        assert server.tokens["mover"].encode() in exchange.answer(b"")
