//! The services that need a machine's data disk.

pub(super) const APP_UNIT: &str = "[Service]
ExecStart=/bin/sh /usr/local/bin/app
StandardOutput=journal+console

[Install]
WantedBy=multi-user.target
";

/// The service. It writes a random text once, and prints it at every start. It records a start without the disk.
pub(super) const APP: &str = r#"set -e
mountpoint -q /srv/data || { touch /var/lib/started-early; sync; }
if [ ! -s /srv/data/file ]; then
    cat /proc/sys/kernel/random/uuid >/srv/data/file
    sync /srv/data/file /srv/data
fi
echo "the service reads $(cat /srv/data/file) from its file"
exec sleep infinity
"#;

/// Stores a random row once, and prints it.
pub(super) const READ_ROW: &str = r#"cd /
until systemctl -q is-active $unit; do
    if systemctl -q is-failed $unit; then journalctl -b -u $unit; exit 1; fi
    sleep 2
done
runuser -u postgres -- psql -qAt -v ON_ERROR_STOP=1 -c 'set client_min_messages = error' \
    -c 'create table if not exists ledger as select gen_random_uuid()' -c 'table ledger'"#;

/// The service, and its state in the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    /// [`APP`], which starts fast.
    Enabled,
    Disabled,
    /// Debian's package, which has created a cluster and enabled it.
    PostgreSql,
}

impl Service {
    pub fn mount(self) -> &'static str {
        if self == Self::PostgreSql { "/var/lib/postgresql" } else { "/srv/data" }
    }

    /// Returns the options of `fleet add`.
    pub fn options(self) -> String {
        let service = if self == Self::PostgreSql { "postgresql --copy-files" } else { "app.service" };
        format!("--mount {} --service {service}", self.mount())
    }

    /// Returns the commands that prepare the image.
    pub(crate) fn installation(self) -> &'static str {
        match self {
            Self::Enabled => "mkdir /srv/data; systemctl disable postgresql; systemctl enable app",
            Self::Disabled => "mkdir /srv/data; systemctl disable postgresql",
            Self::PostgreSql => "",
        }
    }

    /// Returns the command that sets `mount`, `volume`, and the `unit` that has the processes.
    pub(crate) fn variables(self) -> String {
        let unit = if self == Self::PostgreSql { "postgresql@17-main" } else { "app" };
        format!("mount={} volume={} unit={unit}.service", self.mount(), self.mount()[1..].replace('/', "_"))
    }
}
