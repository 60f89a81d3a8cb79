//! The fields of `node.toml`: the type of each one, and what it must contain.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use keymesh_fetcher::{Network, Proxy};
use keymesh_mesh::replica::TenantCreators;
use keymesh_wire::backup::RECIPIENTS;
use keymesh_wire::ids::MeshId;
use keymesh_wire::name::is_valid as is_name;
use keymesh_wire::time::Millis;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::advertise::Advertised;
use super::{AdvertisedHost, HttpsUrl, LogFormat, LogLevel, OidcReader, Syslog, Zone, is_hint};

/// The names of fields, each with what it must contain.
pub(super) type Fields = &'static [(&'static str, &'static str)];

const NAME: &str = "1 to 64 lower-case letters, digits, `-`, `_` or `.`";
const ADDRESS: &str = "an IP address and a port, such as \"10.0.0.5:7400\" or \"[fd00::5]:7400\"";
const REACHED: &str = "an address or a host's name, with a port, such as \"10.0.0.5:7400\" or \"node.example:7400\"";
pub(super) const TEN_YEARS_MS: u64 = 10 * 365 * 24 * 3_600_000;

/// Defines a struct for each section, and the table of all fields.
macro_rules! sections {
    ($($(#[$meta:meta])* $section:literal $name:ident {
        $($(#[$of_field:meta])* $field:ident: $type:ty = $expected:expr,)*
    })*) => {
        $(
            #[derive(Debug, Deserialize)]
            $(#[$meta])*
            pub(super) struct $name {
                $($(#[$of_field])* pub $field: $type,)*
            }
        )*

        /// The sections with their fields. The one without a name is the part of the file before the first section.
        pub(super) const SECTIONS: &[(&str, Fields)] = &[$(($section, &[$((stringify!($field), $expected),)*]),)*];
    };
}

sections! {
    "" File {
        #[expect(dead_code, reason = "checked before the other fields")]
        version: u64 = "`version = 1`",
        data_dir: Text<PathBuf> = "a path, such as \"data\"",
        mesh: Text<MeshId> = "the id of the mesh, `mesh_` and 64 hex digits",
        name: Text<Name> = NAME,
        zone: Text<Zone> = "`provider/name`, such as \"aws/eu-west-1a\"",
        provider: Option<Text<Name>> = NAME,
        key_file: Option<Text<PathBuf>> = "a path",
        #[serde(default)]
        hints: List<Hint, 0, 16> = "a list of at most 16 addresses of other nodes, such as [\"10.0.0.6:7400\", \
                                    \"keymesh-0.example:7400\"]",
        new_tenants: Option<TenantCreators> = "one of \"operators\", \"anyone\"",
        listen: ListenSection = "a section `[listen]`",
        #[serde(default)]
        advertise: AdvertiseSection = "a section `[advertise]`",
        #[serde(default)]
        limits: LimitsSection = "a section `[limits]`",
        #[serde(default)]
        clock: ClockSection = "a section `[clock]`",
        #[serde(default)]
        custody: CustodySection = "a section `[custody]`",
        #[serde(default)]
        log: LogSection = "a section `[log]`",
        #[serde(default)]
        forward: ForwardSection = "a section `[forward]`",
        backup: Option<BackupSection> = "a section `[backup]`",
        hardware: Option<HardwareSection> = "a section `[hardware]`",
        #[serde(default)]
        issuers: IssuersSection = "a section `[issuers]`",
        console: Option<ConsoleSection> = "a section `[console]`",
        oidc: Option<OidcSection> = "a section `[oidc]`",
        #[serde(default)]
        testing: TestingSection = "a section `[testing]`",
    }
    "listen" ListenSection {
        mesh: Spanned<Text<SocketAddr>> = ADDRESS,
        door: Spanned<Text<SocketAddr>> = ADDRESS,
    }
    #[derive(Default)]
    "advertise" AdvertiseSection {
        reachable: Option<bool> = "true or false",
        mesh: Option<Spanned<Text<Advertised>>> = REACHED,
        door: Option<Spanned<Text<Advertised>>> = REACHED,
        also: Option<Spanned<Text<AdvertisedHost>>> = "an address or a host's name, without a port, such as \"10.0.0.5\"",
    }
    #[derive(Default)]
    "limits" LimitsSection {
        connections: Option<Number<1, 100_000>> = "a whole number",
        body_bytes: Option<Number<4096, 16_777_216>> = "a whole number",
        request_queue: Option<Number<1, 1_000_000>> = "a whole number",
        peer_queue: Option<Number<16, 100_000>> = "a whole number",
        idle_ms: Option<Time<500, 3_600_000>> = "milliseconds from 500 to 3600000, or a text such as \"75s\"",
        tenant_keys: Option<Number<0, 1_000_000_000>> = "a whole number",
        tenant_rights: Option<Number<100, 1_000_000_000>> = "a whole number",
        tenant_rights_mib: Option<Number<1, 100_000_000>> = "a whole number",
        tenant_objects: Option<Number<10, 1_000_000_000>> = "a whole number",
        tenant_objects_mib: Option<Number<1, 100_000_000>> = "a whole number",
        tenant_daily_mib: Option<Number<1, 100_000_000>> = "a whole number",
        full_tenants: Option<Number<1, 1_000_000>> = "a whole number",
    }
    #[derive(Default)]
    "clock" ClockSection {
        max_difference_ms: Option<Time<100, 600_000>> = "milliseconds from 100 to 600000, or a text such as \"30s\"",
    }
    #[derive(Default)]
    "custody" CustodySection {
        refresh_after_ms: Option<Spanned<Time<0, TEN_YEARS_MS>>> =
            "milliseconds up to ten years, or a text such as \"30 days\"; 0 for never",
        final_after_ms: Option<Time<0, TEN_YEARS_MS>> =
            "0, so that tenants below level 3 wait for `keymesh tenant upgrade`; other times have no effect",
    }
    #[derive(Default)]
    "log" LogSection {
        level: Option<LogLevel> = "one of \"error\", \"warn\", \"info\", \"debug\", \"trace\"",
        format: Option<LogFormat> = "one of \"text\", \"json\"",
    }
    #[derive(Default)]
    "forward" ForwardSection {
        syslog: Option<Text<Syslog>> =
            "a syslog server, such as \"udp://10.0.0.9:514\", \"tcp://siem.example:601\" or \"unix:///dev/log\"",
        otlp: Option<Spanned<String>> =
            "an OpenTelemetry collector that accepts OTLP over HTTP, such as \"http://10.0.0.9:4318\"",
    }
    "backup" BackupSection {
        to: List<PathBuf, 1, RECIPIENTS> = "a list of 1 to 64 holders' cards, such as [\"safe.holder\"]",
        destinations: Spanned<Vec<String>> = "a list of 1 to 8 directories or buckets, such as [\"/mnt/backups\", \
                                              \"gs://BUCKET/PREFIX?credentials=machine\"]",
    }
    "hardware" HardwareSection {
        module: Text<PathBuf> = "the path of a PKCS#11 module",
        token: Text<String> = "the label of the token",
        key: Text<String> = "the label of the private key in the token",
        pin_file: Option<Text<PathBuf>> =
            "the path of the file with the PIN, or `pin_credential` with a systemd credential",
        pin_credential: Option<Spanned<Text<String>>> = "the name of a systemd credential",
    }
    #[derive(Default)]
    "issuers" IssuersSection {
        #[serde(default)]
        private: List<Network, 0, 64> = "a list of at most 64 IP addresses or networks, such as [\"10.20.0.0/16\"]",
        proxy: Option<Text<Proxy>> = "a proxy without a password, such as \"http://proxy.example:3128\"",
    }
    "console" ConsoleSection {
        listen: Spanned<Text<SocketAddr>> = ADDRESS,
        url: Option<Spanned<Text<HttpsUrl>>> =
            "the address at which browsers reach the console, such as \"https://keymesh.example:7402\"",
        certificate: Option<Text<PathBuf>> = "the path of the certificate, in PEM",
        certificate_key: Option<Text<PathBuf>> = "the path of the certificate's private key, in PEM",
        #[serde(default)]
        proxies: List<IpAddr, 0, 64> = "a list of at most 64 IP addresses of reverse proxies, such as [\"10.0.0.8\"]",
    }
    "oidc" OidcSection {
        issuer: Text<HttpsUrl> = "the address of an OpenID Connect provider, such as \"https://login.example\"",
        client_id: Text<String> = "the id that the provider gave to this client",
        client_secret_file: Text<PathBuf> = "the path of the file with its secret",
        ca_file: Option<Text<PathBuf>> = "a path",
        #[serde(default)]
        scopes: List<Scope, 0, 16> = "a list of at most 16 scopes to request, such as [\"groups\"]",
        claim: Option<Text<String>> = "the name of a claim, such as \"groups\"",
        readers: List<OidcReader, 1, 256> = "a list of at most 256 texts \"TENANT-ID READER-ID VALUE\": people with this \
                                          value in the claim see the tenant as this reader, to whom its admins \
                                          granted the role `auditor`",
    }
    #[derive(Default)]
    "testing" TestingSection {
        allow_faults: Option<bool> = "true or false",
        clock_offset_ms: Option<Spanned<i64>> = "milliseconds, at most a day either way",
    }
}

/// A value that is written as a text, which must not be empty.
#[derive(Debug)]
pub(super) struct Text<T>(pub T);

impl<'de, T: FromStr> Deserialize<'de> for Text<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let value = text.parse().ok().filter(|_| !text.is_empty());
        value.map(Self).ok_or_else(|| D::Error::custom("invalid text"))
    }
}

/// Defines types for texts with a rule.
macro_rules! checked_texts {
    ($($name:ident: $is_valid:path,)*) => {$(
        #[derive(Debug)]
        pub(super) struct $name(pub String);

        impl FromStr for $name {
            type Err = ();

            fn from_str(text: &str) -> Result<Self, ()> {
                if $is_valid(text) { Ok(Self(text.to_owned())) } else { Err(()) }
            }
        }
    )*};
}

checked_texts! {
    Name: is_name,
    Hint: is_hint,
    Scope: is_scope,
}

/// Returns true for a scope as RFC 6749 defines it.
fn is_scope(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"\\".contains(&byte))
}

/// A list with a limited number of texts.
#[derive(Debug)]
pub(super) struct List<T, const MIN: usize, const MAX: usize>(pub Vec<T>);

impl<T, const MAX: usize> Default for List<T, 0, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: FromStr, const MIN: usize, const MAX: usize> Deserialize<'de> for List<T, MIN, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let texts = Vec::<Text<T>>::deserialize(deserializer)?;
        match (MIN..=MAX).contains(&texts.len()) {
            true => Ok(Self(texts.into_iter().map(|text| text.0).collect())),
            false => Err(D::Error::custom("invalid length")),
        }
    }
}

/// A whole number in a range.
#[derive(Debug)]
pub(super) struct Number<const MIN: u64, const MAX: u64>(pub u64);

impl<'de, const MIN: u64, const MAX: u64> Deserialize<'de> for Number<MIN, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = u64::deserialize(deserializer).ok().filter(|number| (MIN..=MAX).contains(number));
        number.map(Self).ok_or_else(|| D::Error::custom(format!("expected a whole number from {MIN} to {MAX}")))
    }
}

/// A duration in a range of milliseconds.
#[derive(Debug)]
pub(super) struct Time<const MIN: u64, const MAX: u64>(pub Millis);

impl<'de, const MIN: u64, const MAX: u64> Deserialize<'de> for Time<MIN, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Written {
            Milliseconds(u64),
            Text(String),
        }
        let time = match Written::deserialize(deserializer)? {
            Written::Milliseconds(number) => Some(Millis(number)),
            // A number in quotes is rejected, because it could have any unit.
            Written::Text(text) => text.parse().ok().filter(|_| text.contains(char::is_alphabetic)),
        };
        let time = time.filter(|time| (MIN..=MAX).contains(&time.0));
        time.map(Self).ok_or_else(|| D::Error::custom("invalid duration"))
    }
}
