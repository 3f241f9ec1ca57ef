"""Requests about the passwords of users for SCRAM."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from corral.client import KeeperError
from corral.kafka.metadata.znodes import desanitize, sanitize
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.security import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
    DescribeUserScramCredentialsCredentialInfo,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
    ScramCredentialUpsertion,
)
from corral.kafka.security.scram import ITERATIONS_MAX, MECHANISMS, decode_credential, encode_credential
from corral.sasl.scram import ITERATIONS_MIN, ScramCredential
from corral.system.turns import in_turns

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.kafka.metadata.entity_configs import EntityConfigs
    from corral.kafka.server.requests.request import Request

_USER_US: Final = 20


@dataclass(frozen=True, slots=True)
class ScramHandlers:
    """DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554)."""

    entity_configs: EntityConfigs

    async def describe_scram(self, request: Request, message: DescribeUserScramCredentialsRequest) -> None:
        """Which users have passwords for SCRAM."""
        configs = self.entity_configs
        if message.users:
            counts = Counter(user.name for user in message.users)
        else:
            users = [path.removeprefix("users/") for path in configs.entities("users") if path.count("/") == 1]
            counts = Counter(
                [desanitize(user) async for user in in_turns(users, _USER_US) if _credentials(configs[f"users/{user}"])]
            )
        results = []
        async for user, count in in_turns(counts.items(), _USER_US):
            result = DescribeUserScramCredentialsResult(user=user)
            results.append(result)
            found = _credentials(configs[f"users/{sanitize(user)}"])
            if count > 1:
                result.error_code = ErrorCode.DUPLICATE_RESOURCE
                text = "Cannot describe SCRAM credentials for the same user twice in a single request"
                result.error_message = f"{text}: {user}"
            elif not found:
                result.error_code = ErrorCode.RESOURCE_NOT_FOUND
                result.error_message = f"Attempt to describe a user credential that does not exist: {user}"
            result.credential_infos = [] if result.error_code else found
        request.reply(DescribeUserScramCredentialsResponse(results=results))

    async def alter_scram(self, request: Request, message: AlterUserScramCredentialsRequest) -> None:
        """Set and delete passwords. A user with one wrong change keeps all passwords as they are."""
        configs = self.entity_configs
        changed: dict[str, dict[str, str]] = {}
        results: dict[str, AlterUserScramCredentialsResult] = {}

        def refuse(user: str, code: ErrorCode, text: str) -> None:
            results[user] = AlterUserScramCredentialsResult(user=user, error_code=code, error_message=text)

        seen = Counter((each.name, each.mechanism) for each in message.deletions)
        seen.update((each.name, each.mechanism) for each in message.upsertions)
        for (user, _), count in seen.items():
            if count > 1:
                text = "A user credential cannot be altered twice in the same request"
                refuse(user, ErrorCode.DUPLICATE_RESOURCE, text)
        async for upsertion in in_turns(message.upsertions, _USER_US):
            user = upsertion.name
            problem = _problem(upsertion)
            if problem is not None:
                refuse(user, *problem)
                continue
            config = changed.setdefault(user, dict(configs[f"users/{sanitize(user)}"]))
            name = MECHANISMS[upsertion.mechanism]
            credential = ScramCredential.of_salted(
                name, upsertion.salted_password, upsertion.salt, upsertion.iterations
            )
            config[name] = encode_credential(credential)
        for deletion in message.deletions:
            user = deletion.name
            config = changed.setdefault(user, dict(configs[f"users/{sanitize(user)}"]))
            if not user:
                refuse(user, ErrorCode.UNACCEPTABLE_CREDENTIAL, "Username must not be empty")
            elif deletion.mechanism not in MECHANISMS:
                refuse(user, ErrorCode.UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism")
            elif config.pop(MECHANISMS[deletion.mechanism], None) is None and user not in results:
                text = "Attempt to delete a user credential that does not exist"
                refuse(user, ErrorCode.RESOURCE_NOT_FOUND, text)
        for user, config in changed.items():
            if user in results:
                continue
            try:
                await configs.write(f"users/{sanitize(user)}", config)
            except KeeperError as error:
                refuse(user, ErrorCode.UNKNOWN_SERVER_ERROR, f"ZooKeeper did not store the change: {error}")
            else:
                results[user] = AlterUserScramCredentialsResult(user=user)
        request.reply(AlterUserScramCredentialsResponse(results=list(results.values())))


def _credentials(config: Mapping[str, str]) -> list[DescribeUserScramCredentialsCredentialInfo]:
    return [
        DescribeUserScramCredentialsCredentialInfo(mechanism=number, iterations=decode_credential(text).iterations)
        for number, name in MECHANISMS.items()
        if (text := config.get(name))
    ]


def _problem(upsertion: ScramCredentialUpsertion) -> tuple[ErrorCode, str] | None:
    if not upsertion.name:
        return ErrorCode.UNACCEPTABLE_CREDENTIAL, "Username must not be empty"
    if upsertion.mechanism not in MECHANISMS:
        return ErrorCode.UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism"
    if upsertion.iterations < ITERATIONS_MIN:
        return ErrorCode.UNACCEPTABLE_CREDENTIAL, "Too few iterations"
    if upsertion.iterations > ITERATIONS_MAX:
        return ErrorCode.UNACCEPTABLE_CREDENTIAL, "Too many iterations"
    return None
