//! The order of commands in `--help`, their examples, and the answers to commands that do not exist.

use clap::Command;
use keymesh_manual::guesses::Guesses;
use keymesh_manual::help::{Group, by_use};

const GROUPS: &[Group] = &[
    ("Every day", &["join", "status", "doctor", "volume open", "volume list"]),
    ("Disks and keys", &["volume", "disk", "boot", "image", "key", "serve"]),
    ("The steps of `join`", &["identity", "enrol", "renew", "update-nodes"]),
];

pub const GUESSES: Guesses = Guesses {
    meanings: &[
        ("init, setup, register, login", "join"),
        ("health, ping, test", "status"),
        ("check, diagnose, debug", "doctor"),
        ("whoami, id", "identity show"),
        ("list, ls, volumes, disks", "volume list"),
        ("mount, volume mount, decrypt", "volume open"),
        ("disk list, disk status", "status"),
        ("disk add, disk mount", "join --help"),
        ("disk remove", "disk forget --help"),
        ("run, start, daemon", "serve"),
        ("version", "--version"),
        ("encrypt, format, volume create, volume new, volume encrypt", "volume format --help"),
        ("volume lock, volume unmount, volume umount", "volume close --help"),
        ("volume test, volume check", "volume unlock --test --file PATH"),
        ("volume resize", "volume grow"),
        ("volume restore, volume recover", "volume header restore --help"),
    ],
    destructive: &[
        "format",
        "forget",
        "encrypt-root",
        "close",
        "suspend",
        "remove",
        "restore",
        "rotate",
        "reencrypt",
        "switch",
        "unload",
    ],
};

/// The examples of each command, without the name of the program and the command.
const EXAMPLES: &[(&str, &[&str])] = &[
    (
        "join",
        &[
            "db-1.join --disk aws:sdf --new-disk --mount /var/lib/postgresql --copy-files --service postgresql",
            "db-1.join --disk /dev/disk/by-id/virtio-data    # only format; `volume open` opens it",
            "db-1.join    # only enrol, for example for a service",
        ],
    ),
    ("disk format", &["/srv/data"]),
    ("disk forget", &["/srv/data"]),
    ("identity new", &[""]),
    ("identity keep", &["/dev/disk/by-partlabel/keymesh-key"]),
    ("identity seal", &["    # prints the command for admins; then repeat it"]),
    ("identity show", &[""]),
    ("identity tpm", &["> rack-8.tpm"]),
    (
        "enrol",
        &[
            "--ticket launch.ticket",
            "--ticket launch.ticket --join rack-7    # without a cloud",
            "--ticket-from-metadata    # on Google Cloud",
        ],
    ),
    ("key get", &["db-1 --out-fd 1 | program-that-reads-a-key", "payments/disks/db-1 --to-keyring db"]),
    ("key load", &["db-1 db --user postgres --limit 1h"]),
    ("key switch", &["db-1    # after `keymesh key rotate`"]),
    ("key unload", &["db --user postgres"]),
    ("volume format", &["--file /dev/disk/by-id/virtio-data", "--file data.img --size 1G --key db-1"]),
    ("volume adopt", &["--file /dev/disk/by-id/virtio-data --key db-1"]),
    ("volume encrypt-root", &["", "--key db-1", "--undo    # before the restart"]),
    ("volume rotate", &["--file /dev/disk/by-id/virtio-data    # after `keymesh key rotate`"]),
    ("volume reencrypt", &["--file /dev/disk/by-id/virtio-data --key-file recovery.txt"]),
    ("volume recovery", &["--file /dev/disk/by-id/virtio-data --save /run/recovery.txt"]),
    ("volume header store", &["--file /dev/disk/by-id/virtio-data"]),
    ("volume header restore", &["--file /dev/disk/by-id/virtio-data --key db-1"]),
    ("volume header remove", &["--file /dev/disk/by-id/virtio-data"]),
    ("volume list", &[""]),
    ("volume status", &["", "--file data.img --check"]),
    ("volume open", &["--file /dev/disk/by-id/virtio-data data    # then mount /dev/mapper/data"]),
    (
        "volume open-checked",
        &[
            "--file /dev/nvme0n2 data --format --key db-1 --root-public 9f2c51f0a2c47be1d3086a5c44e9b7107c3de85a21f64b90cd17e3a8f5026b4d",
        ],
    ),
    ("volume close", &["data"]),
    ("volume suspend", &["data"]),
    ("volume resume", &["data"]),
    ("volume grow", &["data", "--file data.img --size 2G"]),
    ("volume unlock", &["--file data.img --test"]),
    ("volume show", &["--file data.img"]),
    ("image encrypt", &["debian.raw --key web --save recovery.txt"]),
    ("image measure", &["confidential.raw", "disk.raw --uki linux.efi"]),
    ("boot install", &[""]),
    ("boot status", &[""]),
    ("boot remove", &[""]),
    ("renew", &[""]),
    ("update-nodes", &["nodes.toml    # after `keymesh node replace`"]),
    ("serve", &[""]),
    ("status", &["", "--node 10.0.0.5:7401"]),
    ("doctor", &["", "db-1.join    # before the machine joins", "--json > report.json"]),
    ("completions", &["bash > ~/.local/share/bash-completion/completions/keymesh-agent"]),
];

/// Adds the groups and the examples to the definition of the commands.
pub fn with_help(program: Command) -> Command {
    by_use(program.mut_subcommands(|command| with_examples(command, "")), GROUPS)
}

fn with_examples(command: Command, parent: &str) -> Command {
    let path = format!("{parent}{}", command.get_name());
    let command = command.mut_subcommands(|inner| with_examples(inner, &format!("{path} ")));
    let Some((_, examples)) = EXAMPLES.iter().find(|(known, _)| *known == path) else { return command };
    let lines = examples.iter().map(|example| format!("\n  keymesh-agent {path} {example}").trim_end().to_owned());
    let notes = command.get_after_help().map(|notes| format!("\n\n{notes}")).unwrap_or_default();
    let title = if examples.len() == 1 { "Example" } else { "Examples" };
    command.after_help(format!("{title}:{}{notes}", lines.collect::<String>()))
}
