"""The commands. Standard output has only a listing or a key; all messages go to standard error."""

import argparse
import os
import re
import resource
import sys
from collections.abc import Sequence
from pathlib import Path

from . import answer, files, listing, request
from .backup import Backup, read_backup
from .clients import Secret
from .container import WrongKeyError
from .encoding import InvalidError, RescueError, date
from .holder import HolderKey
from .keys import Tenant, find_key, find_version
from .request import Request, Wanted
from .segments import read_directory
from .volumes import HeaderCopy, find_copy, read_token

NO_AUDIT = """
NO AUDIT LOG RECORDS THIS. No policy or revocation applies, and you cannot take an answer back.
Telephone the requester, at a number that you already know. Confirm each key's id with a source other than this request,
such as the volume's token or your inventory. Then let the requester read the request's code to you."""


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def warn(text: str) -> None:
    say(f"warning: {text}")


def ask(question: str) -> str:
    print(question, end=" ", file=sys.stderr, flush=True)
    return sys.stdin.buffer.readline(1000).decode(errors="replace").strip().lower()


def _load(options: argparse.Namespace) -> tuple[Backup, list[Tenant]]:
    key = files.read_key(options.backup_key)
    advice = "copy the backup again as a binary file, or use another one"
    with files.about(options.backup, advice):
        if options.backup.is_dir():
            backup = read_directory(options.backup, key, set(options.without), warn)
        else:
            with options.backup.open("rb") as stream:
                backup = read_backup(stream, key, set(options.without))
    for document in backup.tenants:
        if document.is_outdated:
            warn(f"the backup's node was cut off or behind, so {document} may be incomplete")
        if document.too_new:
            warn(f"skipping {document.too_new} statements of {document} in a newer format; use a newer keymesh-rescue")
    return backup, [Tenant(document) for document in backup.tenants]


def _read_request(path: Path, key: HolderKey) -> Request:
    with files.about(path, "get the file again from the requester"):
        return Request.parse(b"".join(files.read_message("rescue request", path, key)))


def _key_file(request_file: Path) -> Path:
    return Path(f"{request_file}-key")


def _key(tenants: list[Tenant], selector: str, backup: Path) -> Wanted:
    name, _, version = selector.partition("@")
    tenant, key = find_key(tenants, name)
    if not version and len(key.versions) > 1 and backup.is_dir():
        raise RescueError(
            "a continuous backup can have versions that the mesh rejected; name one as in KEY@VERSION, "
            "see `keymesh-rescue list`"
        )
    return Wanted(tenant, key, find_version(key, version))


def _volume(tenants: list[Tenant], path: str) -> Wanted:
    with files.about(path), open(path, "rb") as stream:
        token = read_token(stream)
    tenant, key = find_key(tenants, token.key)
    return Wanted(tenant, key, find_version(key, token.version), None if key.keyring.is_leased else token.root_hash)


def _header(tenants: list[Tenant], selector: str) -> tuple[Wanted, HeaderCopy]:
    name, _, volume = selector.partition("@")
    tenant, key = find_key(tenants, name)
    copy = find_copy(tenant, key, volume or None)
    return Wanted(tenant, key, find_version(key, copy.version)), copy


def _show(parsed: Request) -> None:
    say("\n".join(request.describe(parsed.tenant, parsed.targets)))
    say(f"\nRead this code to each holder by telephone: {parsed.code}")


def run_list(options: argparse.Namespace) -> None:
    for line in listing.lines(*_load(options)):
        print(line)
    sys.stdout.flush()


def run_request(options: argparse.Namespace) -> None:
    files.refuse_existing(options.out)
    files.refuse_existing(_key_file(options.out))
    _, tenants = _load(options)
    wanted = [_key(tenants, name, options.backup) for name in options.key]
    wanted += [_volume(tenants, path) for path in options.volume]
    wanted += [_header(tenants, name)[0] for name in options.header]
    wanted += [each for name in options.secret for each in Secret(tenants, name).wanted(options.all_versions)]
    if not wanted:
        raise RescueError("the request names nothing; add --volume, --key, --header or --secret")
    key = HolderKey(os.urandom(32))
    parts = request.create(wanted, key.recipient("the requester"))
    parsed = Request.parse(b"".join(parts))
    files.write_new(_key_file(options.out), key.text().encode())
    files.write_message("rescue request", options.out, parsed.recipients, parts)
    _show(parsed)
    say(f"Send {options.out} to the holders. Keep {_key_file(options.out)} secret, because it opens their answers.")


def run_show(options: argparse.Namespace) -> None:
    _show(_read_request(options.request, files.read_key(_key_file(options.request))))


def run_answer(options: argparse.Namespace) -> None:
    files.refuse_existing(options.out)
    key = files.read_key(options.holder)
    parsed = _read_request(options.request, key)
    own = answer.answerable(parsed, key.public)
    if not own:
        raise RescueError(f"{options.holder} is not the key of a holder of these keys; use your NAME.holder-key")
    say(f"You are {own[0][1]}. With the answers of enough other holders, yours gives the requester the following.\n")
    say("\n".join(request.describe(parsed.tenant, [target for target, _ in own])))
    say(NO_AUDIT)
    # The holder is not shown the code, so that the comparison cannot be skipped.
    if re.sub(r"[\s-]", "", ask("Code:")) != parsed.code.replace("-", ""):
        raise RescueError("this is not the request's code; try again, and if it still differs, do not trust the file")
    if ask("Give all of this away? Type yes:") != "yes":
        raise RescueError("you did not type yes, so no answer was written")
    files.write_message("rescue answer", options.out, [parsed.requester], answer.create(parsed, key))
    say(f"Send {options.out} to the requester. No one else can read it.")


def _read_answers(request_file: Path, paths: list[Path]) -> answer.Answers:
    key = files.read_key(_key_file(request_file))
    answers = answer.Answers(_read_request(request_file, key), warn)
    for path in paths:
        try:
            with files.about(path, "get the answer again"):
                try:
                    answers.add(str(path), files.read_message("rescue answer", path, key))
                except WrongKeyError:
                    raise InvalidError("it answers another request") from None
        except RescueError as error:
            warn(f"ignoring {error}")
    return answers


def run_open(options: argparse.Namespace) -> None:
    if options.out:
        files.refuse_existing(options.out)
    else:
        files.check_descriptor(options.out_fd)
    if options.secret is None and (options.number is not None or options.deleted):
        raise RescueError("--number and --deleted are only for --secret; leave them out")
    backup, tenants = _load(options)
    answers, copy = _read_answers(options.request, options.answers), None
    if options.secret is not None:
        wanted = Secret(tenants, options.secret).choose(answers.value, backup.time, options.number, options.deleted)
    elif options.header is not None:
        wanted, copy = _header(tenants, options.header)
    elif options.volume is not None:
        wanted = _volume(tenants, options.volume)
    else:
        wanted = _key(tenants, options.key, options.backup)
    value = answers.value(wanted)
    if copy:
        value, advice = copy.open(value)
        say(advice)
    for state in wanted.tenant.states(wanted.key):
        warn(f"a statement marks this key as {state}")
    if options.out:
        files.write_new(options.out, value)
    else:
        files.write_descriptor(options.out_fd, value)
    say(f"Wrote {len(value)} bytes from {wanted.tenant.path(wanted.key)}@{wanted.version}.")
    say(f"who_{wanted.version.statement.author.hex()} signed this version, dated {date(wanted.version.time)}.")
    say(f"When you have all keys, delete {_key_file(options.request)} and the answers.")


def _statement_id(text: str) -> bytes:
    if not re.fullmatch("stm_[0-9a-f]{64}", text):
        raise argparse.ArgumentTypeError("expected stm_ and 64 hex digits")
    return bytes.fromhex(text[4:])


SELECTORS = [
    ("--volume", "DEVICE", "Select the passphrase of this LUKS2 device, header, or JSON dump of a header"),
    ("--key", "KEY[@VERSION]", "Select a key by path or id [default version: the newest]"),
    ("--header", "KEY[@COPY]", "Select the volume key in the copy of a destroyed header"),
    ("--secret", "NAME", "Select a client's secret: kv/MOUNT/PATH, a KMIP name or identifier, or a key's id"),
]


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="keymesh-rescue",
        description="Get keys from a keymesh backup and the answers of recovery holders, without a node or a network",
        epilog="Exit status: 0 done, 1 refused or failed, 2 the command line is wrong",
    )
    commands = parser.add_subparsers(required=True, metavar="COMMAND")

    def command(name: str, run: object, summary: str, *, reads_backup: bool) -> argparse.ArgumentParser:
        sub = commands.add_parser(name, help=summary, description=summary, allow_abbrev=False)
        sub.set_defaults(run=run)
        if reads_backup:
            sub.add_argument("backup", type=Path, help="Read this backup file, or this directory with segments")
            sub.add_argument("--backup-key", type=Path, required=True, metavar="FILE", help="Decrypt it with this key")
            text = "Ignore this statement, such as a false deal or a set of holders; repeatable"
            sub.add_argument("--without", type=_statement_id, action="append", default=[], metavar="ID", help=text)
        return sub

    command("list", run_list, "List the roots and keys in a backup, and who can open them", reads_backup=True)

    sub = command("request", run_request, "Write a request for one or more keys", reads_backup=True)
    for flag, metavar, text in SELECTORS:
        sub.add_argument(flag, action="append", default=[], metavar=metavar, help=f"{text}; repeatable")
    sub.add_argument("--all-versions", action="store_true", help="Request all versions of secrets, not only the newest")
    sub.add_argument("--out", type=Path, required=True, metavar="FILE", help="Write FILE, and its key to FILE-key")

    sub = command("show", run_show, "Show your request and its code again", reads_backup=False)
    sub.add_argument("request", type=Path, help="Read this request, and its key next to it")

    sub = command("answer", run_answer, "Review a request and answer it, as a holder", reads_backup=False)
    sub.add_argument("request", type=Path, help="Read this request")
    sub.add_argument("--holder", type=Path, required=True, metavar="FILE", help="Answer with this holder's key")
    sub.add_argument("--out", type=Path, required=True, metavar="FILE", help="Write the answer to this new file")

    sub = command("open", run_open, "Get one key from the holders' answers", reads_backup=True)
    sub.add_argument("--request", type=Path, required=True, metavar="FILE", help="Read this request, and FILE-key")
    sub.add_argument("--answers", type=Path, required=True, nargs="+", metavar="FILE", help="Read these answers")
    selectors = sub.add_mutually_exclusive_group(required=True)
    for flag, metavar, text in SELECTORS:
        selectors.add_argument(flag, metavar=metavar, help=text)
    sub.add_argument("--number", type=int, help="Select this version of a KV secret; request it with --all-versions")
    sub.add_argument("--deleted", action="store_true", help="Return a secret even if a client has deleted it")
    outputs = sub.add_mutually_exclusive_group(required=True)
    outputs.add_argument("--out", type=Path, metavar="FILE", help="Write the key to this new file, for you only")
    outputs.add_argument("--out-fd", type=int, metavar="N", help="Write the key to this descriptor, but no terminal")
    return parser


def main(arguments: Sequence[str] | None = None) -> int:
    options = _parser().parse_args(arguments)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # a core dump would contain keys
    try:
        options.run(options)
    except InvalidError as error:
        say(f"error: {error}; try another version of the key, or another backup")
    except RescueError as error:
        say(f"error: {error}")
    except MemoryError:
        say("error: out of memory; use a computer with more")
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # or Python reports the pipe again at exit
    except KeyboardInterrupt:
        say("\nerror: interrupted")
    else:
        return 0
    return 1
