"""A server of OAuth on loopback: it publishes its keys, and gives to each client the token that a test wants."""

from __future__ import annotations

import base64
import functools
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final, Self

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, rsa

AUDIENCE: Final = "kafka"
ISSUER: Final = "https://tokens.example"


@functools.cache
def signing_key(name: str) -> Any:
    """A private key. Those whose names begin with ``ec`` are of elliptic curves."""
    if name.startswith("ec"):
        return ec.generate_private_key(ec.SECP256R1())
    return rsa.generate_private_key(public_exponent=65537, key_size=2048)


def public_key(name: str) -> dict[str, Any]:
    algorithm: Any = jwt.algorithms.ECAlgorithm if name.startswith("ec") else jwt.algorithms.RSAAlgorithm
    return {**algorithm.to_jwk(signing_key(name).public_key(), as_dict=True), "kid": name, "use": "sig"}


def token(user: str = "alice", key: str = "one", *, signer: str | None = None, **claims: Any) -> str:
    """A token that is valid, unless ``claims`` say otherwise. A claim with the value None is left out."""
    now = int(time.time())
    every = {"sub": user, "iat": now, "exp": now + 86_400, "aud": AUDIENCE, "iss": ISSUER, "scope": "kafka", **claims}
    used = {name: value for name, value in every.items() if value is not None}
    algorithm = "ES256" if key.startswith("ec") else "RS256"
    return jwt.encode(used, signing_key(signer or key), algorithm, headers={"kid": key})


def unsecured_token(user: str = "alice", **claims: Any) -> str:
    """A token without a signature."""
    now = int(time.time())
    parts = ({"alg": "none"}, {"sub": user, "iat": now, "exp": now + 86_400, **claims})
    return ".".join([*(base64.urlsafe_b64encode(json.dumps(each).encode()).decode().rstrip("=") for each in parts), ""])


class TokenServer:
    """``tokens`` has the token for each client id."""

    def __init__(self, *keys: str) -> None:
        self.keys = [public_key(key) for key in keys or ("one", "ec")]
        self.tokens: dict[str, str] = {}
        outer = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self._reply({"keys": outer.keys})

            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["Content-Length"]))
                user = base64.b64decode(self.headers["Authorization"].removeprefix("Basic ")).decode().split(":")[0]
                self._reply({"access_token": outer.tokens[user], "token_type": "Bearer", "expires_in": 3600})

            def _reply(self, value: object) -> None:
                body = json.dumps(value).encode()
                self.send_response(200)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                """Tests have no use for a log of requests."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()
