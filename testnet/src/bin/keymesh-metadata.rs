//! `keymesh-metadata`: an emulated metadata service for one instance, by default that of EC2.
//!
//! It prints one line of JSON, `{"url":"http://127.0.0.1:PORT"}`, when it is ready, and serves until it is killed. With
//! `--new-signer DIR` it only creates the key and certificate that sign documents.

use std::error::Error;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use keymesh_clouds::tdx::Chip;
use keymesh_mesh::evidence::rfc3339;
use keymesh_testnet::metadata::{
    AZURE_FILE, Authority, Cloud, CloudFiles, GOOGLE_FILE, InstanceSpec, NITRO_TPM_FILE, SPIFFE_FILE, Signer,
    make_signer, registers_of, serve, serve_cloud, serve_quotes, wall_now,
};
use keymesh_wire::time::WallTime;

/// Serve instance metadata as clouds do, for tests and demonstrations
#[derive(Parser)]
#[command(version)]
struct Options {
    /// Create a signing key and its certificate in this directory, and exit
    #[arg(long, value_name = "DIR", exclusive = true)]
    new_signer: Option<PathBuf>,
    /// Create the keys of the other clouds in this directory, each with a file that a tenant can trust, and exit
    #[arg(long, value_name = "DIR", exclusive = true)]
    new_authority: Option<PathBuf>,
    /// Emulate another cloud than AWS; needs --authority
    #[arg(long)]
    cloud: Option<Cloud>,
    /// Use the keys that --new-authority created in this directory
    #[arg(long, value_name = "DIR")]
    authority: Option<PathBuf>,
    /// Print a NitroTPM document for the nonce in this file, as the program `nitro-tpm-attest` does, and exit
    #[arg(long, value_name = "FILE", requires = "authority")]
    nonce: Option<PathBuf>,
    /// Return this file as Google's attribute `keymesh-ticket`
    #[arg(long, value_name = "FILE", requires = "cloud")]
    ticket: Option<PathBuf>,
    /// Return this file as Azure's certificate of an AMD chip (PEM), or as its TDX quote
    #[arg(long, value_name = "FILE", requires = "cloud")]
    chip: Option<PathBuf>,
    /// Offer quotes of a simulated TDX chip in this directory, as the kernel does in configfs, instead of metadata
    #[arg(long, value_name = "DIR", requires = "authority")]
    tsm: Option<PathBuf>,
    /// Compute the chip's registers from this event log of a TPM
    #[arg(long, value_name = "FILE", requires = "tsm")]
    event_log: Option<PathBuf>,
    /// Listen on this address; port 0 selects a free port
    #[arg(long, default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// Read the RSA key (PKCS#8) and the certificate that sign documents from this PEM file
    #[arg(long)]
    key_file: Option<PathBuf>,
    /// Set the account that owns the instance, twelve digits
    #[arg(long)]
    account: Option<String>,
    /// Set the region, such as eu-west-1
    #[arg(long)]
    region: Option<String>,
    /// Set the zone, such as eu-west-1a
    #[arg(long)]
    zone: Option<String>,
    /// Set the instance id, i-…
    #[arg(long)]
    instance: Option<String>,
    /// Set the machine image, ami-…
    #[arg(long)]
    image: Option<String>,
    /// Set the machine type
    #[arg(long, default_value = "m7g.large")]
    instance_type: String,
    /// Set the launch time, such as 2026-03-01T12:00:00Z [default: now]
    #[arg(long, value_parser = parse_time)]
    pending: Option<WallTime>,
}

fn parse_time(text: &str) -> Result<WallTime, String> {
    rfc3339::parse(text).ok_or_else(|| "expected a time like 2026-03-01T12:00:00Z".into())
}

fn main() -> ExitCode {
    match run(Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("keymesh-metadata: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: Options) -> Result<(), Box<dyn Error>> {
    if let Some(dir) = &options.new_signer {
        std::fs::create_dir_all(dir)?;
        make_signer(dir)?;
        let made = serde_json::json!({
            "key": dir.join("metadata-signer.pem"), "certificate": dir.join("metadata-certificate.pem"),
        });
        writeln!(io::stdout(), "{made}")?;
        return Ok(());
    }
    if let Some(dir) = &options.new_authority {
        std::fs::create_dir_all(dir)?;
        Authority::make(dir)?;
        let made = [GOOGLE_FILE, AZURE_FILE, NITRO_TPM_FILE, SPIFFE_FILE].map(|file| dir.join(file));
        writeln!(io::stdout(), "{}", serde_json::json!({ "trust": made }))?;
        return Ok(());
    }
    let needed = |option: &'static str| move || format!("--{option} is missing; see --help");
    let authority = options.authority.as_deref().map(Authority::load).transpose()?;
    if let (Some(nonce), Some(authority)) = (&options.nonce, &authority) {
        let instance = options.instance.ok_or_else(needed("instance"))?;
        io::stdout().write_all(&authority.nitro_tpm_document(&instance, &std::fs::read(nonce)?, 4))?;
        return Ok(());
    }
    if let Some(reports) = &options.tsm {
        let mut chip = Chip::default();
        if let Some(log) = &options.event_log {
            let registers = registers_of(&std::fs::read(log)?).ok_or("the event log is damaged, or lacks SHA-384")?;
            chip.registers[2..4].copy_from_slice(&registers);
        }
        let intel = authority.ok_or_else(needed("authority"))?.intel;
        let serving = serve_quotes(reports, "tdx_guest", move |data| intel.quote(&chip, data))?;
        return Ok(serving.join().map_err(|_| "the simulated chip failed")??);
    }
    let spec = InstanceSpec {
        account: options.account.ok_or_else(needed("account"))?,
        region: options.region.ok_or_else(needed("region"))?,
        zone: options.zone.ok_or_else(needed("zone"))?,
        instance: options.instance.ok_or_else(needed("instance"))?,
        // Google and Azure do not report this image, so it may be missing.
        image: options.image.or(options.cloud.map(|_| String::new())).ok_or_else(needed("image"))?,
        instance_type: options.instance_type,
        pending: options.pending.unwrap_or_else(wall_now),
    };
    let service = match options.cloud {
        None => serve(spec, &Signer::load(&options.key_file.ok_or_else(needed("key-file"))?)?, options.listen)?,
        Some(cloud) => {
            let files = CloudFiles { ticket: options.ticket, chip: options.chip };
            serve_cloud(cloud, spec, authority.ok_or_else(needed("authority"))?, files, options.listen)?
        }
    };
    writeln!(io::stdout(), "{}", serde_json::json!({ "url": service.url() }))?;
    service.wait()?;
    Ok(())
}
