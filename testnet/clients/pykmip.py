"""PyKMIP manages keys. Another client does not see them, and a stranger gets nothing."""

import os
import subprocess
import tempfile
import uuid
from hashlib import sha256

from kmip import enums
from kmip.core.attributes import Name
from kmip.core.factories.attributes import AttributeFactory
from kmip.pie.client import ProxyKmipClient
from kmip.pie.exceptions import KmipOperationFailure
from kmip.pie.objects import SecretData

env = os.environ


def connect(certificate, key, version=enums.KMIPVersion.KMIP_1_2):
    return ProxyKmipClient(
        hostname=env["KMIP_HOST"],
        port=int(env["KMIP_PORT"]),
        cert=certificate,
        key=key,
        ca=env["CA"],
        kmip_version=version,
    )


def refusal(call, *arguments):
    """Returns the reason for which the server refuses a call."""
    try:
        call(*arguments)
    except KmipOperationFailure as error:
        return error.reason
    raise AssertionError(f"{call.__name__} succeeded")


def named(name):
    """Returns a filter for objects with this name."""
    name = Name.create(name, enums.NameType.UNINTERPRETED_TEXT_STRING)
    return [AttributeFactory().create_attribute(enums.AttributeType.NAME, name)]


mine = connect(env["KMIP_CERT"], env["KMIP_KEY"])
other = connect(env["KMIP_OTHER_CERT"], env["KMIP_OTHER_KEY"])
with mine, other:
    # The longest name that Synology DSM uses.
    name = f"disk-{uuid.uuid4()}".ljust(128, "-")
    key = mine.create(enums.CryptographicAlgorithm.AES, 256, name=name)
    mine.activate(key)
    assert refusal(mine.activate, key) == enums.ResultReason.PERMISSION_DENIED, "it is active already"
    value = mine.get(key).value
    assert len(value) == 32
    for minor in range(5):
        with connect(env["KMIP_CERT"], env["KMIP_KEY"], enums.KMIPVersion[f"KMIP_1_{minor}"]) as client:
            found = {one.attribute_name.value: one.attribute_value for one in client.get_attributes(key)[1]}
        assert found["State"].value == enums.State.ACTIVE
        assert minor == 0 or found["Digest"].digest_value.value == sha256(value).digest()
    assert mine.locate(attributes=named(name)) == [key]
    assert mine.locate(attributes=named("no such name")) == []

    assert other.locate(attributes=named(name)) == []
    assert refusal(other.get, key) == enums.ResultReason.ITEM_NOT_FOUND

    # A client that lost the response repeats its request.
    renamed = f"volume-{uuid.uuid4()}"
    old = mine.create(enums.CryptographicAlgorithm.AES, 256, name=renamed)
    assert [mine.rekey(old)] == [mine.rekey(old)] == mine.locate(attributes=named(renamed))

    password = mine.register(SecretData(b"correct horse", enums.SecretDataType.PASSWORD))
    assert mine.get(password).value == b"correct horse"

    # ceph-csi sends its own initialisation vector.
    cbc = {
        "cryptographic_algorithm": enums.CryptographicAlgorithm.AES,
        "block_cipher_mode": enums.BlockCipherMode.CBC,
        "padding_method": enums.PaddingMethod.PKCS5,
    }
    iv = os.urandom(16)
    wrapped, _ = mine.encrypt(b"passphrase", key, cbc, iv)
    assert mine.decrypt(wrapped, key, cbc, iv) == b"passphrase"
    assert refusal(mine.decrypt, wrapped, key, cbc, bytes(16)) == enums.ResultReason.CRYPTOGRAPHIC_FAILURE
    assert mine.get(key).value == value, "it stays readable"

    assert refusal(mine.destroy, key) == enums.ResultReason.PERMISSION_DENIED, "it is active"
    mine.revoke(enums.RevocationReasonCode.CESSATION_OF_OPERATION, key)
    mine.destroy(key)
    assert refusal(mine.get, key) == enums.ResultReason.ITEM_NOT_FOUND

with tempfile.TemporaryDirectory() as folder:
    certificate, key = f"{folder}/stranger.crt", f"{folder}/stranger.key"
    create = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=stranger -out {certificate} -keyout {key}"
    subprocess.run(create.split(), check=True, capture_output=True)
    with connect(certificate, key) as stranger:
        reason = refusal(stranger.create, enums.CryptographicAlgorithm.AES, 256)
        assert reason == enums.ResultReason.AUTHENTICATION_NOT_SUCCESSFUL
