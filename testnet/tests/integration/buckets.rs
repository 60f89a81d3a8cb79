//! Sets up, tries and prunes destinations with the mistakes of a first day. The store is an imitation.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use axum::http::Method;
use keymesh_testnet::binaries::{Binaries, workspace};
use keymesh_testnet::imitated_store::{CREDENTIALS, ImitatedStore};
use keymesh_testnet::process::Process;
use keymesh_testnet::topology::local_addresses;
use tempfile::TempDir;

/// A store, and a directory with a mesh's genesis and the files for backups.
struct Site {
    store: ImitatedStore,
    folder: TempDir,
}

impl Site {
    fn new() -> Self {
        let site =
            Self { store: ImitatedStore::start().expect("a store"), folder: tempfile::tempdir().expect("a directory") };
        for (name, content) in [("aws.env", CREDENTIALS), ("store.pem", &site.store.certificate)] {
            fs::write(site.folder.path().join(name), content).expect("written");
        }
        site.expect("keymesh init ann; keymesh holder new safe --out safe.holder-key", 0, &[]);
        site
    }

    /// Prepares a script, which has the store in `$S3`, `$TLS` and `$AZ`.
    fn shell(&self, script: &str) -> Command {
        let programs = Binaries::build().expect("the programs build").keymesh.with_file_name("");
        let mut command = Command::new("sh");
        command
            .args(["-euc", &format!("exec 2>&1; PATH=$0:$PATH; {script}")])
            .arg(programs)
            .current_dir(self.folder.path());
        command.env("KEYMESH_CONTEXT", self.folder.path().join("context.toml")).env("SOURCES", workspace());
        command.env("S3", self.store.location("http")).env("TLS", self.store.location("https"));
        command
            .env("AZ", format!("az://safe?account=bank&endpoint=http://{}&credentials=azure.sas", self.store.address));
        command.env("NO_PROXY", "127.0.0.1").env_remove("SSL_CERT_FILE").env_remove("SSL_CERT_DIR");
        command
    }

    /// Runs a script, and checks its exit status and parts of its output.
    #[track_caller]
    fn expect(&self, script: &str, status: i32, parts: &[&str]) {
        let output = self.shell(script).output().expect("sh runs");
        let said = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(status), "{script}: {said}");
        assert!(
            parts.iter().all(|part| said.contains(part)) && !said.contains("hidden"),
            "{script}: {parts:?}: {said}"
        );
    }

    /// Repeats a script until it succeeds.
    #[track_caller]
    fn until(&self, script: &str) {
        let started = Instant::now();
        while !self.shell(script).output().expect("sh runs").status.success() {
            if started.elapsed() > Duration::from_secs(180) {
                return self.expect(&format!("cat log; {script}"), 0, &[]);
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn start_node(&self) -> Process {
        Process::spawn("n1", self.shell("exec keymesh run --config n1/node.toml"), &self.folder.path().join("log"))
            .expect("started")
    }
}

/// Returns the command that sets up the node.
fn set_up(options: &str) -> String {
    let [mesh, door] = local_addresses().expect("ports");
    format!(
        "keymesh node init --genesis mesh.genesis --dir n1 --name n1 --zone aws/a --mesh-listen {mesh} --door-listen {door} \
         --backup-to safe.holder {options}"
    )
}

#[test]
fn each_refusal_has_its_code_and_its_remedy_and_no_write_is_redirected() {
    let site = Site::new();
    for (status, code, remedy) in [
        (403, "InvalidAccessKeyId", "copy them again"),
        (403, "RequestTimeTooSkewed", "correct the clock"),
        (403, "AccessDenied", "the identity's rights"),
        (400, "ExpiredToken", "have expired"),
        (404, "NoSuchBucket", "check its name"),
        (301, "PermanentRedirect", "correct `region`"),
        (303, "SeeOther", "correct `region`"),
    ] {
        site.store.state().refusal = Some((Method::PUT, status, code));
        site.expect("keymesh backup probe $S3", 1, &["cannot write", &format!("{status} {code}"), remedy]);
        assert_eq!(std::mem::take(&mut site.store.state().requests), [("PUT".to_owned(), 1)].into());
    }
    site.store.state().refusal = Some((Method::GET, 403, "InvalidObjectState"));
    site.expect("keymesh backup probe $S3", 1, &["cannot read", "storage class"]);
    site.store.state().refusal = Some((Method::GET, 403, "AccessDenied"));
    site.expect("keymesh backup probe $S3", 0, &["may not read"]);
    site.expect("keymesh backup probe $S3 --read-from $S3", 1, &["AccessDenied"]);
}

#[test]
fn an_object_is_found_among_foreign_ones_but_not_at_a_wrong_address() {
    let site = Site::new();
    site.store.state().lacks_conditions = true;
    site.store.state().objects.extend(["//", "a//b", "z/../c", "z&#1;"].map(|name| (name.to_owned(), Vec::new())));
    site.expect("keymesh backup probe $S3", 0, &["read back"]);
    site.expect("keymesh backup probe $S3/safe", 1, &["seems to include the bucket"]);
    site.expect("mkdir other; keymesh backup probe $S3 --read-from other", 1, &["other does not return"]);
}

#[test]
fn only_tls_needs_authorities_and_the_image_has_them() {
    const BARE: &str = "mkdir -p none; SSL_CERT_FILE=/dev/null SSL_CERT_DIR=none keymesh backup probe";
    const IMAGE: &str = r#"image=$("$SOURCES/.ci/image" node aws.env . | sed -n 1p); tar -xf "$image"
        tar -xzf "$(sed 's/.*"Layers":\["\(.*\)".*/\1/' manifest.json)" etc
        unshare -rm sh -ec 'mount --bind etc /etc; keymesh backup probe $TLS'"#;
    let site = Site::new();
    site.expect(&format!("{BARE} $S3; {BARE} $TLS'&authority=store.pem'"), 0, &["read back"]);
    site.expect(&format!("{BARE} $TLS"), 1, &["no certificate authorities"]);
    site.expect("SSL_CERT_FILE=store.pem keymesh backup probe $TLS", 0, &["read back"]);
    site.expect(IMAGE, 1, &["UnknownIssuer", "name a private authority"]);
    site.expect(&format!("export AUTHORITIES=store.pem; {IMAGE}"), 0, &["read back"]);

    site.expect(&set_up("--backup $TLS"), 0, &[]);
    let in_image =
        site.shell("exec unshare -rm sh -ec 'mount --bind etc /etc; exec keymesh run --config n1/node.toml'");
    let _node = Process::spawn("n1", in_image, &site.folder.path().join("log")).expect("started");
    site.until(
        "keymesh node add n1/invite.json; keymesh backup prune $S3 --holder safe.holder-key --check | grep kept",
    );
}

#[test]
fn the_set_up_refuses_only_malformed_credentials() {
    let site = Site::new();
    site.expect(&format!("echo hidden > azure.sas; {}", set_up("--backup $AZ")), 2, &["cannot be parsed"]);
    site.expect("[ ! -e n1 ]; mkdir -p n1/inside; echo 'se=2020-01-01&sig=hidden' > azure.sas", 0, &[]);
    site.store.state().refusal = Some((Method::PUT, 403, "AuthenticationFailed"));
    let options = "--backup $AZ --backup $PWD/n1/inside --backup $TLS'&authority=store.pem'";
    site.expect(&set_up(options), 0, &["have expired", "in the node's own directory", "copy them again"]);
    site.expect("rmdir n1/inside; cmp store.pem n1/store.pem", 0, &[]);
    site.expect("rm n1/safe.holder; keymesh backup probe --config n1/node.toml", 1, &["n1/safe.holder"]);
    site.expect("keymesh backup probe --config n1/node.toml --read-from $S3", 2, &["cannot be used with"]);
}

#[test]
fn the_log_and_the_status_follow_the_cause_and_the_credentials() {
    let site = Site::new();
    let options = set_up("--backup $AZ");
    site.expect(&format!("date -d '9 days' '+se=%F&sig=hidden' > azure.sas; {options}"), 0, &["only valid until"]);
    site.store.state().refusal = Some((Method::PUT, 503, "ServerBusy"));
    let _node = site.start_node();
    site.until("grep ServerBusy log; keymesh node add n1/invite.json");
    site.store.state().refusal = Some((Method::PUT, 404, "ContainerNotFound"));
    site.until(
        "keymesh status > status; grep 'ContainerNotFound); check its name' status; grep 'has credentials' status",
    );
    site.expect("[ $(grep -c 'cannot write the backup' log) = 2 ]; echo 'se=2999-01-01&sig=a' > n1/azure.sas", 0, &[]);
    site.store.state().refusal = None;
    site.until("keymesh status > status; ! grep 'backup destination 1' status");
}

#[test]
fn the_timers_script_prunes_only_what_it_has_verified_in_batches_and_outside_of_snapshots() {
    const HAS_RUN: &str =
        "for place in nas $S3; do keymesh backup prune $place --holder safe.holder-key --check | grep";
    const SCRIPT: &str = r#""$SOURCES/node/package/prune-backups""#;
    let site = Site::new();
    site.expect(&format!("mkdir nas; {}", set_up("--backup $S3 --backup $PWD/nas")), 0, &[]);
    let node = site.start_node();
    site.until(&format!("keymesh node add n1/invite.json; {HAS_RUN} kept; done"));
    drop(node);
    let node = site.start_node();
    site.until(&format!("{HAS_RUN} 'would be deleted'; done"));
    site.expect(&format!("{SCRIPT} prepare none"), 1, &["has a node"]);
    drop(node);

    let is_segment = |(name, _): &(String, Vec<u8>)| name.contains("/00000000-");
    let (oldest, bytes) = site.store.state().objects.clone().into_iter().find(is_segment).expect("a segment");
    let copies = (0..50).map(|number| (format!("{}{number:016x}", &oldest[..oldest.len() - 16]), bytes.clone()));
    site.store.state().objects.extend(copies);
    site.store.state().refusal = Some((Method::GET, 403, "InvalidObjectState"));
    site.expect(r"cp -r nas old; cp -r old nas/.snapshot; printf '%s\r\nnas' $S3 > all.destination", 0, &[]);
    site.expect(SCRIPT, 1, &["s3://safe was not pruned", " in nas"]);
    site.expect("diff -r old nas/.snapshot; ! diff -r old/mesh_* nas/mesh_*", 0, &[]);
    site.store.state().refusal = None;
    site.expect(SCRIPT, 0, &["keeps deleted objects in versions"]);
    site.expect(&format!("rm nas/mesh_*/*/2*/00000000-*; {SCRIPT}"), 1, &["nas was not pruned"]);
    let state = site.store.state();
    assert_eq!((state.requests["POST"], state.objects.contains_key(&oldest)), (1, false));
}
