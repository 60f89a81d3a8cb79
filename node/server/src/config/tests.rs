use keymesh_snapshots::assert_snapshot;

use super::fields::SECTIONS;
use super::*;
use crate::node_key::{SecretSource, TokenKey};

const MESH: &str = "mesh_0707070707070707070707070707070707070707070707070707070707070707";

fn smallest() -> String {
    format!(
        "version = 1\ndata_dir = \"data\"\nmesh = \"{MESH}\"\nname = \"n1\"\nzone = \"aws/eu-west-1a\"\n\
         [listen]\nmesh = \"127.0.0.1:7400\"\ndoor = \"127.0.0.1:7443\"\n"
    )
}

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(Path::new("node.toml"), text)
}

/// Returns an entry that maps a value of a claim to the reader of a tenant.
fn reader() -> String {
    format!("ten_{0} who_{0} platform auditors", "07".repeat(32))
}

/// Returns the error for the smallest file with `from` replaced by `to`.
fn refusal(from: &str, to: &str) -> ConfigError {
    let text = smallest();
    assert!(text.contains(from), "the file has no {from}");
    parse(&text.replace(from, to)).expect_err("a refusal")
}

fn is_missing(error: &ConfigError, name: &str) -> bool {
    matches!(error, ConfigError::Missing { field, .. } if field == name)
}

fn is_invalid(error: &ConfigError, name: &str) -> bool {
    matches!(error, ConfigError::Invalid { field, .. } if field == name)
}

#[test]
fn a_file_with_the_required_fields_gets_the_defaults() {
    let config = Config::parse(Path::new("/etc/keymesh/node.toml"), &smallest()).expect("a good file");
    let listen = Addresses {
        mesh: "127.0.0.1:7400".parse().expect("an address"),
        door: "127.0.0.1:7443".parse().expect("an address"),
    };
    let zone: Zone = "aws/eu-west-1a".parse().expect("a zone");
    let expected = Config::new(Path::new("/etc/keymesh"), MeshId::from_bytes([7; 32]), "n1".to_owned(), zone, listen);
    assert_eq!((config.new_tenants, config.warnings().len()), (TenantCreators::Operators, 0));
    assert_eq!(config, expected);
    assert_eq!(config.data_dir, Path::new("/etc/keymesh/data"));
    assert_eq!(config.key_file, Path::new("/etc/keymesh/node.key"));
    assert_eq!(config.provider, "aws");
    assert_eq!((config.clock_max_difference, config.allow_faults), (Millis(30_000), false));
    assert_eq!(config.refresh_after, Some(Millis::seconds(30 * 24 * 3600)));
}

#[test]
fn a_written_file_reads_back_and_is_never_overwritten() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("node.toml");
    let mut config = Config::load(&{
        let first = folder.path().join("first.toml");
        std::fs::write(&first, smallest()).expect("to write");
        first
    })
    .expect("a good file");
    config.data_dir = PathBuf::from("/srv/a \"quoted\" \\ folder");
    config.provider = "acme-hosting".to_owned();
    config.advertise.door = "[fd00::5]:443".parse().expect("an address");
    config.also = "n1.internal".parse().ok();
    config.limits.peer_queue = 99;
    config.log = Log { level: LogLevel::Trace, format: LogFormat::Json };
    config.allow_faults = true;
    config.clock_offset_ms = -600_000;
    config.limits.idle = Millis(1500);
    (config.refresh_after, config.rises) = (None, Rises::WhenAdopted);
    config.tenant_keys = Some(1_000_000);
    config.tenant_limits =
        TenantLimits { rights: 101, rights_mib: 2, objects: 33, objects_mib: 4, daily_mib: 5, full_tenants: 6 };
    config.new_tenants = TenantCreators::Anyone;
    config.forward = Forward {
        syslog: Some(Syslog::Tcp("siem.example:601".to_owned())),
        otlp: Some("http://127.0.0.1:4318".parse().expect("a collector")),
    };
    let key = TokenKey { module: "/usr/lib/hsm.so".into(), token: "hsm".to_owned(), key: "bank".to_owned() };
    config.issuers.private = vec!["10.20.0.0/16".parse().expect("a network")];
    config.issuers.proxy = Some("proxy.example:3128".parse().expect("a proxy"));
    config.hardware = Some(HardwareKey { key, pin: SecretSource::File("/etc/keymesh/pin".into()) });
    let oidc = Oidc {
        issuer: "https://login.example/realms/ops".parse().expect("an address"),
        client_id: "keymesh".to_owned(),
        client_secret_file: "/etc/keymesh/oidc.secret".into(),
        ca_file: Some("/etc/ssl/own.pem".into()),
        scopes: vec!["groups".to_owned()],
        claim: "roles".to_owned(),
        readers: vec![reader().parse().expect("a reader")],
    };
    config.console = Some(Console {
        listen: "127.0.0.1:7480".parse().expect("an address"),
        url: "https://keymesh.example".to_owned(),
        certificate: Some(CertificateFiles { certificate: "/etc/a.pem".into(), key: "/etc/a.key".into() }),
        oidc: Some(oidc),
        proxies: vec!["10.0.0.8".parse().expect("an address"), "fd00::8".parse().expect("an address")],
    });
    config.hints = vec!["10.0.0.6:7400".to_owned(), "keymesh-0.example:7400".to_owned()];
    let folder = path.parent().expect("a directory").to_owned();
    config.backup =
        Backup { to: vec!["safe.holder".into()], destinations: vec!["/mnt/backups".parse().expect("valid")], folder };
    config.write_new(&path).expect("a new file");
    assert_eq!(Config::load(&path).expect("its own form"), config);
    assert!(matches!(config.write_new(&path), Err(ConfigError::Exists { .. })));
    let text = std::fs::read_to_string(&path).expect("text");
    assert!(text.contains("key_file = \"node.key\""), "paths next to the file stay relative: {text}");
    let is_section = |name: &str| SECTIONS[1..].iter().any(|(section, _)| *section == name);
    let outside = SECTIONS[0].1.iter().filter(|(field, _)| !is_section(field));
    let known = outside.chain(SECTIONS[1..].iter().flat_map(|(_, fields)| *fields)).map(|(field, _)| field);
    for field in known.filter(|field| !["reachable", "pin_credential"].contains(field)) {
        assert!(text.contains(&format!("\n{field} = ")), "{field} is missing from {text}");
    }
}

#[test]
fn hints_are_addresses_or_names_with_a_port() {
    let with = |hints: &str| parse(&smallest().replace("[listen]", &format!("hints = {hints}\n[listen]")));
    let good = with("[\"10.0.0.6:7400\", \"[fd00::6]:7400\", \"keymesh-0.mesh.svc:7400\"]").expect("good hints");
    assert_eq!(good.hints.len(), 3);
    for wrong in ["\"10.0.0.6:7400\"", "[\"keymesh-0\"]", "[\"0.0.0.0:7400\"]", "[\"a b:1\"]", "[\"node:0\"]", "[7400]"]
    {
        let error = with(wrong).expect_err(wrong);
        assert!(matches!(&error, ConfigError::Invalid { line: 6, field, .. } if field == "hints"), "{error}");
    }
}

#[test]
fn an_unknown_field_error_names_the_line_and_the_right_spelling() {
    assert_snapshot!(
        "unknown-fields",
        refusal("name =", "nmae ="),
        refusal("door =", "dor ="),
        refusal("[listen]", "[lisen]"),
        refusal("[listen]", "max_difference_ms = 5\n[listen]"),
        refusal("[listen]", "[log]\ncolour = true\n[listen]"),
        refusal("[listen]", "[log.file]\nx = 1\n[listen]")
    );
}

#[test]
fn the_error_names_the_first_unknown_field_of_the_file() {
    let error = refusal("[listen]", "zzzzzz = 1\naaaaaa = 2\n[listen]");
    assert!(matches!(&error, ConfigError::Unknown { line: 6, field, .. } if field == "zzzzzz"), "{error}");
}

#[test]
fn a_missing_field_error_names_the_expected_value() {
    assert_snapshot!(
        "missing-fields",
        refusal("zone = \"aws/eu-west-1a\"\n", ""),
        refusal("door = \"127.0.0.1:7443\"\n", ""),
        refusal("version = 1\n", "")
    );
}

#[test]
fn an_invalid_value_error_names_the_expected_value() {
    assert_snapshot!(
        "invalid-values",
        refusal("127.0.0.1:7443", "localhost:7443"),
        refusal("aws/eu-west-1a", "eu-west-1a"),
        refusal("[listen]", "[limits]\nconnections = 0\n[listen]"),
        refusal("[listen]", "[log]\nlevel = \"verbose\"\n[listen]"),
        refusal("[listen]", "[testing]\nallow_faults = \"yes\"\n[listen]"),
        refusal("name = \"n1\"", "name = \"Node One\""),
        refusal("[listen]", "log = 5\n[listen]"),
        refusal(MESH, "ring_07")
    );
}

#[test]
fn a_clock_offset_requires_allow_faults() {
    let error = refusal("[listen]", "[testing]\nclock_offset_ms = 600000\n[listen]");
    assert!(is_invalid(&error, "testing.clock_offset_ms"), "{error}");
    let text = smallest() + "[testing]\nallow_faults = true\nclock_offset_ms = -5\n";
    assert_eq!(parse(&text).expect("a good file").clock_offset_ms, -5);
    let text = smallest() + "[testing]\nclock_offset_ms = 0\n";
    assert_eq!(parse(&text).expect("a good file").clock_offset_ms, 0);
}

#[test]
fn an_unreachable_advertised_address_is_refused() {
    assert_snapshot!(
        "unreachable-addresses",
        refusal("127.0.0.1:7443", "0.0.0.0:7443"),
        refusal("127.0.0.1:7443", "127.0.0.1:0"),
    );
    let advertised = smallest().replace("127.0.0.1:7443", "0.0.0.0:7443") + "[advertise]\ndoor = \"192.0.2.1:443\"\n";
    assert_eq!(parse(&advertised).expect("a good file").advertise.door.to_string(), "192.0.2.1:443");
}

#[test]
fn a_node_that_accepts_no_connections_has_no_address_and_needs_a_hint() {
    let folder = tempfile::tempdir().expect("a folder");
    let text = smallest().replace("127.0.0.1:7443", "0.0.0.0:7443") + "[advertise]\nreachable = false\n";
    let mut config = parse(&text).expect("a good file");
    assert!(!config.reachable);
    assert!(config.warnings().iter().any(|warning| warning.contains("hints")), "{:?}", config.warnings());
    config.hints.push("10.0.0.6:7401".to_owned());
    assert!(!config.warnings().iter().any(|warning| warning.contains("hints")), "{:?}", config.warnings());
    let path = folder.path().join("node.toml");
    (config.data_dir, config.key_file) = (folder.path().join("data"), folder.path().join("node.key"));
    config.write_new(&path).expect("a new file");
    assert_eq!(Config::load(&path).expect("its own form"), config);
    let error = parse(&(text + "door = \"10.0.0.5:7443\"\n")).expect_err("a contradiction");
    assert!(is_invalid(&error, "advertise.door") && error.to_string().contains("reachable = false"), "{error}");
}

#[test]
fn an_unsupported_version_is_reported_before_unknown_fields() {
    assert_snapshot!("unsupported-version", refusal("version = 1\n", "version = 2\nnew_field = true\n"));
}

#[test]
fn invalid_toml_is_refused_with_its_line() {
    assert_snapshot!(
        "invalid-toml",
        refusal("name = \"n1\"", "name = n1"),
        refusal("name = \"n1\"", "name = \"n1\"\nname = \"n2\""),
    );
}

#[test]
fn a_missing_file_error_names_the_path() {
    let error = Config::load(Path::new("/nonexistent/node.toml")).expect_err("a refusal");
    assert!(matches!(&error, ConfigError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound), "{error}");
    assert!(error.to_string().contains("/nonexistent/node.toml"), "{error}");
}

#[test]
fn a_duration_is_in_milliseconds_or_has_a_unit() {
    let with = |value: &str| parse(&format!("{}[custody]\nrefresh_after_ms = {value}\n", smallest()));
    for value in ["3600000", "\"1h\"", "\"60 min\""] {
        assert_eq!(with(value).expect(value).refresh_after, Some(Millis(3_600_000)), "{value}");
    }
    assert_eq!(with("\"0s\"").expect("never").refresh_after, None);
    for value in ["\"3600000\"", "\"soon\"", "\"30s\"", "\"11000 days\"", "-5"] {
        let error = with(value).expect_err(value);
        assert!(is_invalid(&error, "custody.refresh_after_ms"), "{error}");
    }
}

#[test]
fn encoding_and_line_endings_of_a_file_do_not_matter() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("node.toml");
    let dos = format!("\u{feff}{}", smallest().replace('\n', "\r\n"));
    let wide: Vec<u8> = dos.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [smallest().into_bytes(), dos.into_bytes(), wide] {
        std::fs::write(&path, bytes).expect("to write");
        assert_eq!(Config::load(&path).expect("a good file").name, "n1");
    }
    std::fs::write(&path, b"version = 1\nname = \"Z\xfcrich\"\n").expect("to write");
    let error = Config::load(&path).expect_err("a refusal").to_string();
    assert!(error.contains("node.toml:2:") && error.contains("save it as UTF-8"), "{error}");
}

#[test]
fn a_syslog_address_includes_the_transport() {
    let with = |server: &str| parse(&format!("{}\n[forward]\nsyslog = \"{server}\"\n", smallest()));
    for good in ["udp://10.0.0.9:514", "tcp://siem.example:601", "tcp://[fd00::9]:601", "unix:///dev/log"] {
        let read = with(good).expect(good).forward.syslog.expect("a server");
        assert_eq!(read.to_string(), good);
    }
    for wrong in ["", "10.0.0.9:514", "udp://10.0.0.9", "tls://10.0.0.9:6514", "unix://dev/log", "tcp://:601"] {
        let error = with(wrong).expect_err(wrong).to_string();
        assert!(error.contains("`forward.syslog`") && error.contains("udp://10.0.0.9:514"), "{error}");
    }
}

#[test]
fn a_collector_address_contains_no_secrets() {
    let with = |server: &str| parse(&format!("{}\n[forward]\notlp = \"{server}\"\n", smallest()));
    for (good, read) in [
        ("http://10.0.0.9:4318", "http://10.0.0.9:4318"),
        ("http://collector.example:4318/", "http://collector.example:4318"),
        ("http://[fd00::9]:4318/v1/logs", "http://[fd00::9]:4318"),
        ("http://collector:80/otlp/v1/logs/", "http://collector:80/otlp"),
    ] {
        assert_eq!(with(good).expect(good).forward.otlp.expect("a collector").to_string(), read);
    }
    for wrong in ["", "10.0.0.9:4318", "http://10.0.0.9", "grpc://10.0.0.9:4317", "http://10.0.0.9:4318/a b", "http://"]
    {
        let error = with(wrong).expect_err(wrong).to_string();
        assert!(error.contains("`forward.otlp`") && error.contains("http://10.0.0.9:4318"), "{error}");
    }
    for secret in ["https://otlp.example:443", "http://user:word@10.0.0.9:4318"] {
        let error = with(secret).expect_err(secret).to_string();
        assert!(error.contains("http://127.0.0.1:4318") && error.contains("TLS"), "{error}");
    }
}

#[test]
fn a_node_can_advertise_an_address_or_a_host_name() {
    let with = |door: &str| parse(&format!("{}[advertise]\ndoor = \"{door}\"\n", smallest()));
    let named = with("node.example:7443").expect("a name");
    assert_eq!(named.advertised_names.door.as_deref(), Some("node.example:7443"));
    assert_eq!(with("10.0.0.5:7443").expect("an address").advertised_names, AdvertisedNames::default());
    for wrong in ["node.example", "bad name:1", "10.0.0.500:1", "0.0.0.0:7443"] {
        let error = with(wrong).expect_err(wrong);
        assert!(is_invalid(&error, "advertise.door"), "{error}");
    }
    let mut config = parse(&smallest()).expect("a good file");
    config.advertise_at(None, Some("localhost:7443")).expect("it has an address");
    assert!(config.advertise.door.ip().is_loopback() && config.advertise.mesh == config.listen.mesh);
    assert!(config.advertise_at(Some("missing.invalid:1"), None).is_err());
}

#[test]
fn a_second_host_has_the_ports_of_the_listeners() {
    let with = |lines: &str| parse(&format!("{}[advertise]\n{lines}\n", smallest()));
    for (host, door) in [("fd00::5", "[fd00::5]:7443"), ("localhost", "127.0.0.1:7443")] {
        let config = with(&format!("door = '192.0.2.1:443'\nalso = '{host}'")).expect("a good file");
        assert_eq!(config.second_addresses(None).expect("found").expect("addresses").door.to_string(), door);
    }
    for wrong in ["also = '10.0.0.5:1'", "also = '::'", "also = ''", "also = '10.0.0.5'\nreachable = false"] {
        assert!(is_invalid(&with(wrong).expect_err(wrong), "advertise.also"), "{wrong}");
    }
}

#[test]
fn the_environment_can_name_the_advertised_host() {
    let host = |host: &str| AdvertisedHost::parse(VARIABLE, host.as_ref());
    let read = |text: &str, name: &str| Config::parse_for(Path::new("node.toml"), text, Some(&host(name).expect(name)));
    let everywhere = smallest().replace("127.0.0.1", "0.0.0.0");
    let config = read(&everywhere, "10.2.0.7").expect("the file needs no address");
    assert_eq!(
        (config.advertise.mesh.to_string(), config.advertised_names.is_some()),
        ("10.2.0.7:7400".to_owned(), false)
    );
    let forwarded = format!("{everywhere}[advertise]\nmesh = \"node.example:1400\"\ndoor = \"192.0.2.1:443\"\n");
    let config = read(&forwarded, "fd00::7").expect("the file has ports");
    assert_eq!(
        (config.advertise.mesh.to_string(), config.advertise.door.to_string()),
        ("[fd00::7]:1400".to_owned(), "[fd00::7]:443".to_owned())
    );
    let names = read(&forwarded, "keymesh-0.keymesh").expect("a name").advertised_names;
    assert_eq!(
        (names.mesh.as_deref(), names.door.as_deref()),
        (Some("keymesh-0.keymesh:1400"), Some("keymesh-0.keymesh:443"))
    );
    for wrong in ["0.0.0.0", "10.2.0.7:7400", "a b", "http://a"] {
        let error = host(wrong).expect_err(wrong).to_string();
        assert!(error.contains(wrong) && error.contains("KEYMESH_ADVERTISE"), "{error}");
    }
}

#[test]
fn a_hardware_key_needs_its_token_and_exactly_one_place_of_the_pin() {
    let read = |lines: &str| parse(&format!("{}[hardware]\n{lines}", smallest()));
    let token = "module = \"/usr/lib/hsm.so\"\ntoken = \"hsm\"\nkey = \"bank\"\n";
    let config = read(&format!("{token}pin_credential = \"hsm.pin\"")).expect("a good file");
    assert_eq!(config.hardware.expect("a key").pin, SecretSource::Credential("hsm.pin".to_owned()));
    let refused = |lines: &str| read(lines).expect_err("a refusal");
    assert!(is_missing(&refused(token), "hardware.pin_file"));
    assert!(is_missing(&refused("pin_file = \"pin\""), "hardware.module"));
    let both = refused(&format!("{token}pin_file = \"pin\"\npin_credential = \"hsm.pin\""));
    assert!(is_invalid(&both, "hardware.pin_credential"), "{both}");
}

#[test]
fn the_console_is_disabled_by_default_and_needs_only_an_address() {
    let read = |lines: &str| parse(&format!("{}{lines}", smallest()));
    assert_eq!(read("").expect("a good file").console, None);
    let new = read("").expect("a good file").commented(Path::new(""));
    let enabled = parse(&new.replace("# [console]\n# listen", "[console]\nlisten")).expect("a good file");
    assert!(enabled.console.is_some(), "a new file shows how to enable it: {new}");
    let console = read("[console]\nlisten = \"127.0.0.1:7480\"").expect("a good file").console.expect("a console");
    assert_eq!((console.url.as_str(), console.certificate, console.oidc), ("https://127.0.0.1:7480", None, None));
    let refused = |lines: &str| read(lines).expect_err("a refusal").to_string();
    let console = "[console]\nlisten = \"127.0.0.1:7480\"";
    assert_snapshot!(
        "invalid-console",
        refused("[console]\nurl = \"https://a.example\""),
        refused("[console]\nlisten = \"[::]:7480\""),
        refused(&format!("{console}\ncertificate = \"a.pem\"")),
        refused(&format!("{console}\nurl = \"https://a.example/keymesh\"")),
        refused(&format!("{console}\nurl = \"http://a.example\"")),
    );
}

#[test]
fn an_identity_provider_needs_a_console_and_readers() {
    let oidc = format!(
        "[oidc]\nissuer = \"https://login.example\"\nclient_id = \"keymesh\"\nclient_secret_file = \"secret\"\n\
         readers = [\"{}\"]",
        reader()
    );
    let read = |lines: &str| parse(&format!("{}{lines}", smallest()));
    let refused = |lines: &str| read(lines).expect_err("a refusal");
    assert!(is_missing(&refused(&oidc), "console.listen"));
    let both = format!("[console]\nlisten = \"127.0.0.1:7480\"\n{oidc}");
    let read = read(&both).expect("a good file").console.and_then(|console| console.oidc).expect("a provider");
    assert_eq!((read.claim.as_str(), read.readers[0].value.as_str()), ("groups", "platform auditors"));
    for (from, to) in [(" platform auditors", ""), ("who_", "key_"), ("https://login", "http://login")] {
        let error = refused(&both.replace(from, to));
        assert!(is_invalid(&error, "oidc.readers") || is_invalid(&error, "oidc.issuer"), "{error}");
    }
}
