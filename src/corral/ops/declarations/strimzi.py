"""The meaning of Strimzi's KafkaTopic and KafkaUser, in all API versions. Functions raise FieldError."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from corral.kafka.admin.acls import AclBinding
from corral.kafka.security.acls import (
    CLUSTER_NAME,
    EVERYTHING,
    Entry,
    Operation,
    Pattern,
    PatternType,
    Permission,
    ResourceType,
    title,
)
from corral.ops.declarations.model import USER_PREFIX, SecretKey, Topic, User
from corral.system.settings.values import INT_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.ops.declarations.fields import Field
    from corral.ops.declarations.model import Source

GROUP: Final = "kafka.strimzi.io"
API_VERSIONS: Final = tuple(f"{GROUP}/{version}" for version in ("v1", "v1beta2", "v1beta1", "v1alpha1"))
TOPIC: Final = "KafkaTopic"
USER: Final = "KafkaUser"
OTHER_KINDS: Final = (
    "Kafka",
    "KafkaBridge",
    "KafkaConnect",
    "KafkaConnectS2I",
    "KafkaConnector",
    "KafkaMirrorMaker",
    "KafkaMirrorMaker2",
    "KafkaNodePool",
    "KafkaRebalance",
)
CLUSTER_LABEL: Final = "strimzi.io/cluster"
SCRAM: Final = "scram-sha-512"
TLS_EXTERNAL: Final = "tls-external"
TLS_PREFIX: Final = "CN="
RESOURCE_TYPES: Final = {
    "topic": ResourceType.TOPIC,
    "group": ResourceType.GROUP,
    "cluster": ResourceType.CLUSTER,
    "transactionalId": ResourceType.TRANSACTIONAL_ID,
}
PATTERN_TYPES: Final = {"literal": PatternType.LITERAL, "prefix": PatternType.PREFIXED}
PERMISSIONS: Final = {"allow": Permission.ALLOW, "deny": Permission.DENY}
OPERATIONS: Final = {title(operation): operation for operation in Operation if operation < Operation.CREATE_TOKENS}
QUOTAS: Final = {
    "producerByteRate": "producer_byte_rate",
    "consumerByteRate": "consumer_byte_rate",
    "requestPercentage": "request_percentage",
    "controllerMutationRate": "controller_mutation_rate",
}
_CLUSTER: Final = Pattern(ResourceType.CLUSTER, CLUSTER_NAME)
TOPIC_NAME: Final = re.compile(r"(?!\.\.?$)[a-zA-Z0-9._-]{1,249}")
_REPLICAS_MAX: Final = 32767
_METADATA: Final = (
    "name",
    "namespace",
    "labels",
    "annotations",
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
)


def can_declare(binding: AclBinding) -> bool:
    """Whether a KafkaUser can have an ACL."""
    pattern, entry = binding
    return (
        entry.principal.startswith(USER_PREFIX)
        and entry.principal != USER_PREFIX
        and entry.operation in OPERATIONS.values()
        and entry.permission in PERMISSIONS.values()
        and pattern.resource_type in RESOURCE_TYPES.values()
        and pattern.pattern_type in PATTERN_TYPES.values()
        and (pattern.resource_type != ResourceType.CLUSTER or pattern == _CLUSTER)
    )


def check_envelope(document: Field) -> None:
    """Check what both kinds have outside ``spec``. The ``status`` is the operator's report, and declares nothing."""
    document.only("apiVersion", "kind", "metadata", "spec", "status")
    document.get("apiVersion").word(API_VERSIONS)
    document.get("metadata").only(*_METADATA).get("name").text()


def why_unmanaged(document: Field) -> str | None:
    """Why Strimzi would leave the topic or user of a resource alone; None if it would not."""
    metadata = document.get("metadata")
    for key, value in (("strimzi.io/managed", "false"), ("strimzi.io/pause-reconciliation", "true")):
        if (annotation := metadata.get("annotations").get(key)) and annotation.setting().lower() == value:
            return f"{key} is {value}"
    return "the resource is being deleted" if metadata.get("deletionTimestamp") else None


def topic_name(document: Field) -> str:
    """The name that brokers know."""
    field = document.get("spec").get("topicName") or document.get("metadata").get("name")
    if not TOPIC_NAME.fullmatch(field.text()):
        raise field.error("must have only ASCII letters, digits, dots, hyphens and underscores, at most 249")
    return field.text()


def read_topic(document: Field) -> Topic:
    """Read a KafkaTopic."""
    spec = document.get("spec").only("topicName", "partitions", "replicas", "config")
    partitions, replicas, config = spec.get("partitions"), spec.get("replicas"), spec.get("config").members()
    return Topic(
        topic_name(document),
        document.get("metadata").get("name").source,
        partitions.count(INT_MAX) if partitions else None,
        replicas.count(_REPLICAS_MAX) if replicas else None,
        {key: field.setting() for key, field in config.items()},
        {field.name: field.source for field in (partitions, replicas, *config.values()) if field},
    )


def _authentication_type(document: Field) -> str | None:
    authentication = document.get("spec").get("authentication")
    return authentication.get("type").word((SCRAM, "tls", TLS_EXTERNAL)) if authentication else None


def user_name(document: Field) -> str:
    """The name that brokers know."""
    name = document.get("metadata").get("name").text()
    return name if _authentication_type(document) in (None, SCRAM) else TLS_PREFIX + name


def read_user(document: Field) -> User:
    """Read a KafkaUser."""
    spec = document.get("spec").only("authentication", "authorization", "quotas", "template")
    authentication = spec.get("authentication").only("type", "password", "validityDays", "renewalDays")
    name, kind = user_name(document), _authentication_type(document)
    if spec.get("template").members():
        raise spec.get("template").error("cannot be honoured, because this command writes no Secret; remove it")
    for key in ("validityDays", "renewalDays"):
        if field := authentication.get(key):
            raise field.error("cannot be honoured, because this command issues no certificate; remove it")
    if kind != SCRAM and (field := authentication.get("password")):
        raise field.error(f"needs the type {SCRAM}")
    quotas = {QUOTAS[key]: field for key, field in spec.get("quotas").only(*QUOTAS).members().items() if field}
    return User(
        name,
        document.get("metadata").get("name").source,
        kind not in (None, SCRAM),
        _password_key(document.get("metadata"), authentication) if kind == SCRAM else None,
        dict(_acls(spec.get("authorization"), USER_PREFIX + name)),
        {key: field.number() for key, field in quotas.items()},
        {key: field.source for key, field in quotas.items()},
    )


def _password_key(metadata: Field, authentication: Field) -> SecretKey:
    namespace, password = metadata.get("namespace").text("") or None, authentication.get("password")
    if not password:
        return SecretKey(namespace, metadata.get("name").text(), "password", authentication.source, is_explicit=False)
    if isinstance(password.node.value, str):
        raise password.error("must refer to a Secret, with valueFrom.secretKeyRef")
    # Strimzi ignores `optional`, too.
    key = password.only("valueFrom").get("valueFrom").only("secretKeyRef").get("secretKeyRef")
    key.only("name", "key", "optional")
    return SecretKey(namespace, key.get("name").text(), key.get("key").text(), key.source, is_explicit=True)


def _acls(authorization: Field, principal: str) -> Iterator[tuple[AclBinding, Source]]:
    if not authorization:
        return
    authorization.only("type", "acls").get("type").word(("simple",))
    for rule in authorization.get("acls").items("an ACL"):
        rule.only("type", "resource", "host", "operation", "operations")
        pattern, host = _pattern(rule.get("resource")), rule.get("host").text(EVERYTHING)
        permission = rule.get("type").choice(PERMISSIONS, "allow")
        single = rule.get("operation")
        if single and rule.get("operations"):
            raise single.error("cannot be combined with operations")
        for field in [single] if single else rule.get("operations").items("an operation"):
            yield AclBinding(pattern, Entry(principal, host, field.choice(OPERATIONS), permission)), rule.source


def _pattern(resource: Field) -> Pattern:
    if not resource:
        raise resource.error("is missing")
    kind = resource.only("type", "name", "patternType").get("type").choice(RESOURCE_TYPES)
    pattern_type = resource.get("patternType").choice(PATTERN_TYPES, "literal")
    # A cluster has only one name in ACLs, whatever the file calls it.
    return _CLUSTER if kind is ResourceType.CLUSTER else Pattern(kind, resource.get("name").text(), pattern_type)
