"""Seeded random input. Parsers accept it or raise RescueError; any other exception would be a traceback."""

import io
import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from random import Random
from typing import Any

import pytest
from support import Rescue

from keymesh_rescue import answer, clients, container, group, listing, request, volumes
from keymesh_rescue.backup import Backup, Document
from keymesh_rescue.encoding import Fields, InvalidError, RescueError, cbor
from keymesh_rescue.holder import LETTERS, HolderKey
from keymesh_rescue.keys import NAME, Tenant, find_key

ODD: list[Any] = [
    None,
    True,
    -1,
    0,
    1,
    3,
    256,
    2**64 - 1,
    1.0,
    "",
    "\x1b[2J",
    b"",
    bytes(32),
    b"\xff" * 32,
    [],
    [[]],
    {},
]


def damage(random: Random, data: bytes) -> bytes:
    start = random.randrange(len(data) + 1)
    insert = random.choice([b"", random.randbytes(1), b"\x9b" + b"\xff" * 8, b"\x81" * 100, b"\xd8\x1c"])
    return data[:start] + insert + data[start + random.choice([0, 1, 1, 1, len(data)]) :]


def mutate(random: Random, value: Any) -> Any:
    """Changes one place in a structure, also inside of encoded structures."""
    if isinstance(value, list) and value and random.random() < 0.9:
        index = random.randrange(len(value))
        return [*value[:index], mutate(random, value[index]), *value[index + 1 :]]
    if isinstance(value, bytes) and random.random() < 0.8:
        with suppress(InvalidError):
            return cbor(*mutated_array(random, Fields.decode(value).items))
        return damage(random, value)
    return random.choice(ODD)


def mutated_array(random: Random, items: list[object]) -> list[object]:
    changed = mutate(random, items)
    return changed if isinstance(changed, list) else items[:-1]


def refusals(count: int, attempt: Callable[[Random], object]) -> int:
    refused = 0
    for seed in range(count):
        try:
            attempt(Random(seed))
        except RescueError:
            refused += 1
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
    return refused


def test_keys_round_trip_and_each_wrong_letter_is_found() -> None:
    for seed in range(300):
        random = Random(seed)
        key = HolderKey(random.randbytes(32))
        assert HolderKey.parse(key.text()) == key
        letters, index = list("".join(key.text().split())), random.randrange(80)
        letters[index] = random.choice((LETTERS + "a1ä").replace(letters[index], ""))
        with pytest.raises(RescueError, match=f"group {index // 5 + 1} "):
            HolderKey.parse("".join(letters))


def test_points_and_scalars_have_one_encoding() -> None:
    for point in [bytes(32), group.G[:31], group.G[:31] + bytes([group.G[31] | 0x80])]:
        with pytest.raises(InvalidError):
            group.point(point)
    with pytest.raises(InvalidError):
        group.scalar(group.ORDER.to_bytes(32, "little"))


def test_each_change_of_a_file_is_refused() -> None:
    key, parts = HolderKey(bytes(32)), [b"one", b"", b"three"]
    sealed = container.seal("backup", [replace(key.recipient("safe"), hybrid=None)], parts)
    assert list(container.unseal("backup", io.BytesIO(sealed), key)) == parts
    for seed in range(1000):
        if (changed := damage(Random(seed), sealed)) != sealed:
            with pytest.raises(RescueError):
                list(container.unseal("backup", io.BytesIO(changed), key))


def test_requests_and_answers(rescue: Rescue) -> None:
    tenant, key = find_key(rescue.tenants(), "app/fast/leased")
    wanted = request.Wanted(tenant, key, key.versions[0])
    (body,) = request.create([wanted], HolderKey(bytes(32)).recipient("requester"))
    assert (
        refusals(150, lambda random: request.Request.parse(cbor(*mutated_array(random, Fields.decode(body).items))))
        > 100
    )
    parsed = request.Request.parse(body)
    first, second = (answer.create(parsed, rescue.key(name)) for name in ["hanna", "hugo"])

    def combine(random: Random) -> None:
        answers, changed, index = answer.Answers(parsed, lambda _: None), list(second), random.randrange(2)
        changed[index] = cbor(*mutated_array(random, Fields.decode(second[index]).items))
        answers.add("first", first)
        answers.add("second", changed)
        assert answers.value(wanted).hex() == (rescue.backup.parent / "masked/leased.value").read_text().strip()

    assert refusals(150, combine) > 100


def test_malformed_statements_with_valid_signatures_are_skipped(rescue: Rescue) -> None:
    original = find_key(rescue.tenants(), "app/fast/leased")[0].document

    def list_changed(random: Random) -> None:
        document = Document(original.id)
        document.ciphertexts = original.ciphertexts
        for statement in original.statements.values():
            content = statement.content.items
            if statement.id != original.id and random.random() < 0.1:
                content = mutated_array(random, content)
            document.statements[statement.id] = replace(statement, content=Fields(content))
            document._by_kind[statement.kind].append(document.statements[statement.id])
        text = "\n".join(listing.lines(Backup(original.mesh, 0, [document]), [Tenant(document)]))
        assert "\x1b" not in text

    assert refusals(150, list_changed) == 0


def test_tokens() -> None:
    token = {"type": "keymesh", "key": "key_00", "key_version": "ver_00", "keyslots": ["0"], "root_public": "00"}

    def read(random: Random) -> None:
        odd = random.choice([each for each in ODD if not isinstance(each, bytes)])
        text = json.dumps({"tokens": {"0": token | {random.choice(list(token)): odd}}}).encode()
        found = volumes.read_token(io.BytesIO(damage(random, text) if random.random() < 0.5 else text))
        assert (found.key + found.version).isprintable()

    assert 0 < refusals(1000, read) < 1000


def test_each_object_has_a_valid_key_name() -> None:
    assert clients.key_name("kv/secret/app") == "kv-secret-app.41ce93ecbc2b5564"
    for seed in range(1000):
        random = Random(seed)
        name = clients.key_name("".join(random.choices("aZ0.-_/ ä\n", k=random.randrange(80))))
        assert NAME.fullmatch(name) and not name.startswith("-")
