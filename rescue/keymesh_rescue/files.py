"""Reading and writing files. Keys go only to a new private file, or to a descriptor that is no terminal."""

import base64
import getpass
import io
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from . import container
from .encoding import InvalidError, RescueError, require
from .holder import HolderKey, Recipient
from .protected import ProtectedKey

PASSPHRASE_FILE = "KEYMESH_HOLDER_PASSPHRASE_FILE"
TRIES = 3
MAX_KEY_FILE = 16 << 10
MAX_MESSAGE = 64 << 20
MAX_WRAPPINGS = 16
BLANKS = " \t\u00a0\u200b\ufeff"
QUOTES = "\"'`\u2018\u2019\u201c\u201d"


@contextmanager
def about(path: object, advice: str = "") -> Iterator[None]:
    """Adds the file's name to errors, and `advice` to those about invalid content."""
    try:
        yield
    except OSError as error:
        raise RescueError(f"{path}: {error.strerror or error}; check the name, the permissions and the disk") from None
    except RescueError as error:
        raise RescueError(
            f"{path}: {error}" + (f"; {advice}" if advice and isinstance(error, InvalidError) else "")
        ) from None


def _read_text(path: Path, limit: int) -> str:
    """Reads text, even if an editor or a mail program has changed its form."""
    return unwrap(_decode(path, limit))


def _decode(path: Path, limit: int) -> str:
    with path.open("rb") as stream:
        data = stream.read(limit + 1)
    require(len(data) <= limit, f"the file has more than {limit} bytes, so it is the wrong one")
    encoding = "utf-16" if data.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig"
    return data.decode(encoding, errors="replace")


def unwrap(text: str) -> str:
    """Removes what mail and chat add: margins, a code fence, quotation marks, and the encoding as a JSON string."""
    for _ in range(MAX_WRAPPINGS):
        before, text = text, "\n".join(line.lstrip(BLANKS + ">").rstrip(BLANKS) for line in text.splitlines()).strip()
        if text.startswith(("```", "~~~")):
            language, line_end, rest = text.strip(text[0]).partition("\n")
            text = rest if re.fullmatch("[a-zA-Z0-9]{0,12}", language) else language + line_end + rest
        elif text.startswith('"') and "\\n" in text:
            text = text.rstrip(",").strip('"').replace("\\r", "").replace("\\n", "\n").replace("\\/", "/")
        else:
            text = text.strip(QUOTES)
        if text == before:
            break
    return text


def read_key(path: Path) -> HolderKey:
    with about(path):
        text = _read_text(path, MAX_KEY_FILE)
        is_age = text.startswith(("age-encryption.org/", "-----BEGIN AGE"))
        require(not is_age, "the file is encrypted with age; decrypt it into a pipe")
        protected = ProtectedKey.parse(text)
        return _unlock(protected, path) if protected else HolderKey.parse(text)


def _unlock(protected: ProtectedKey, path: Path) -> HolderKey:
    """Opens a key with the passphrase that the environment names, or else with one that the user types."""
    if name := os.environ.get(PASSPHRASE_FILE):
        with about(f"{PASSPHRASE_FILE} names {name}"):
            if key := protected.open(_decode(Path(name), MAX_KEY_FILE).removesuffix("\n").removesuffix("\r")):
                return key
            raise RescueError("this is not the passphrase; name the right file, or unset the variable")
    try:
        # Without a terminal, getpass would read standard input, which has the answers to other questions.
        os.close(os.open("/dev/tty", os.O_RDWR))
    except OSError:
        raise RescueError(
            f"the key has a passphrase, but there is no terminal to ask for it; name its file in {PASSPHRASE_FILE}"
        ) from None
    for attempt in range(TRIES):
        try:
            typed = getpass.getpass(f"{'Wrong. ' if attempt else ''}Passphrase of {path}: ")
        except (EOFError, UnicodeError):
            raise RescueError("no readable passphrase was given; try again") from None
        if key := protected.open(typed):
            return key
    raise RescueError(f"the passphrase was wrong {TRIES} times")


def read_message(kind: container.Kind, path: Path, key: HolderKey) -> list[bytes]:
    title, _, rest = _read_text(path, MAX_MESSAGE).strip().partition("\n")
    require(title.strip() == f"keymesh {kind}", f"the file is not a {kind} of keymesh")
    try:
        data = base64.b64decode("".join(rest.split()), validate=True)
    except ValueError:
        raise InvalidError("the file is damaged or incomplete") from None
    return list(container.unseal(kind, io.BytesIO(data), key))


def write_message(kind: container.Kind, path: Path, recipients: Sequence[Recipient], parts: list[bytes]) -> None:
    """Writes a request or an answer as text, which survives mail programs and editors."""
    text = f"keymesh {kind}\n".encode() + base64.encodebytes(container.seal(kind, recipients, parts))
    write_new(path, text, is_secret=False)


def refuse_existing(path: Path) -> None:
    if os.path.lexists(path):
        raise RescueError(f"{path} exists; remove it, or choose another name with --out")


def write_new(path: Path, data: bytes, *, is_secret: bool = True) -> None:
    refuse_existing(path)
    with about(path), open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as stream:
        try:
            if is_secret and os.fstat(stream.fileno()).st_mode & 0o077:
                raise RescueError("this file system cannot keep a file private; write to another one")
            stream.write(data)
            stream.flush()
            os.fsync(stream.fileno())
        except BaseException:
            path.unlink()
            raise


def check_descriptor(descriptor: int) -> None:
    """Call this before opening any file, because that file could get the number of a closed descriptor."""
    try:
        os.fstat(descriptor)
    except (OSError, OverflowError):
        raise RescueError(f"descriptor {descriptor} is not open; redirect it, or use --out") from None
    if os.isatty(descriptor):
        raise RescueError(f"descriptor {descriptor} is a terminal and would display the key; use a pipe, or --out")


def write_descriptor(descriptor: int, data: bytes) -> None:
    check_descriptor(descriptor)
    with about(f"descriptor {descriptor}"), open(descriptor, "wb", closefd=False) as stream:
        stream.write(data)
