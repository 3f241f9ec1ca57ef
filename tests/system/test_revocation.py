"""A CRL or an OCSP response proves that a certificate is good only if it is current and covers that certificate."""

import asyncio
import datetime
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp

from corral.system.tls import revocation
from tests.support.certificates import authority

DAY = datetime.timedelta(days=1)
HERE = x509.UniformResourceIdentifier("http://127.0.0.1:1/here")
ELSEWHERE = x509.UniformResourceIdentifier("http://127.0.0.1:1/elsewhere")


def certificate(extension):
    ca, now = authority(), datetime.datetime.now(datetime.UTC)
    name = x509.Name.from_rfc4514_string("CN=client")
    builder = x509.CertificateBuilder(ca.certificate.subject, name, ca.key.public_key(), 2, now - DAY, now + DAY)
    return builder.add_extension(extension, critical=False).sign(ca.key, hashes.SHA256())


def check(monkeypatch, leaf, response, refusal):
    monkeypatch.setattr(revocation, "_fetch", lambda *_: response.public_bytes(Encoding.DER))
    chain = [each.public_bytes(Encoding.DER) for each in (leaf, authority().certificate)]
    connection = SimpleNamespace(get_verified_chain=lambda: chain, getpeercert=lambda **_: chain[0])
    with pytest.raises(revocation.RevokedError, match=refusal) if refusal else nullcontext():
        asyncio.run(revocation.Revocation(uses_ocsp=True).check(connection))


@pytest.mark.parametrize(
    ("names", "only_users", "only_cas", "refusal"),
    [
        ([HERE], True, False, None),
        (None, True, False, None),
        ([ELSEWHERE], False, False, "another distribution point"),
        ([HERE], False, True, "another kind of certificate"),
    ],
)
def test_a_crl_counts_only_for_the_certificates_in_its_scope(monkeypatch, names, only_users, only_cas, refusal):
    ca, now = authority(), datetime.datetime.now(datetime.UTC)
    scope = x509.IssuingDistributionPoint(names, None, only_users, only_cas, None, False, False)
    builder = x509.CertificateRevocationListBuilder(ca.certificate.subject, now - DAY, now + DAY)
    crl = builder.add_extension(scope, critical=True).sign(ca.key, hashes.SHA256())
    leaf = certificate(x509.CRLDistributionPoints([x509.DistributionPoint([HERE], None, None, None)]))
    check(monkeypatch, leaf, crl, refusal)


@pytest.mark.parametrize(("age", "refusal"), [(0 * DAY, None), (DAY, "out of date")])
def test_an_ocsp_response_without_next_update_cannot_be_replayed(monkeypatch, age, refusal):
    ca, made_at = authority(), datetime.datetime.now(datetime.UTC) - age
    leaf = certificate(x509.AuthorityInformationAccess([x509.AccessDescription(x509.OID_OCSP, HERE)]))
    response = (
        ocsp.OCSPResponseBuilder()
        .add_response(leaf, ca.certificate, hashes.SHA1(), ocsp.OCSPCertStatus.GOOD, made_at, None, None, None)
        .responder_id(ocsp.OCSPResponderEncoding.HASH, ca.certificate)
        .sign(ca.key, hashes.SHA256())
    )
    check(monkeypatch, leaf, response, refusal)
