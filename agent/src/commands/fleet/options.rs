//! The options for evidence of the commands that read a join file.

use std::net::SocketAddr;
use std::path::{self, PathBuf};

use clap::Args;
use keymesh_agent::metadata::Sts;
use keymesh_client::names;
use keymesh_wire::evidence::kind_named;
use keymesh_wire::fleet::FleetToJoin;
use keymesh_wire::text::trim_copied;
use serde::{Deserialize, Serialize};

use crate::commands::evidence::EvidenceArgs;
use crate::commands::failure::{Failure, Status};
use crate::commands::identity::sealing::Protection;
use crate::commands::joined::Fleet;

#[derive(Debug, Clone, PartialEq, Args, Serialize, Deserialize)]
pub struct JoinEvidence {
    /// Also show this kind of evidence, as with `enrol`; repeat it for more
    #[arg(long, value_name = "KIND|FILE")]
    evidence: Vec<String>,
    /// Use this certificate of the issuer of Azure's signing certificate, as with `enrol`
    #[arg(long, value_name = "FILE")]
    intermediate: Vec<PathBuf>,
    /// Get the tokens for a fleet on AWS from this endpoint of STS [default: that of the instance's region]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = server)]
    sts: Option<String>,
    /// Trust the certificate authorities in this PEM file for STS [default: the system's authorities]
    #[arg(long, value_name = "FILE")]
    sts_authority: Option<PathBuf>,
    #[command(flatten)]
    #[serde(flatten)]
    pub protection: Protection,
}

impl JoinEvidence {
    pub fn for_ticket(&self, instance: Option<&str>) -> EvidenceArgs {
        let join = instance.and_then(|instance| instance.strip_prefix("join:")).map(str::to_owned);
        EvidenceArgs {
            evidence: self.evidence.clone(),
            join,
            intermediate: self.intermediate.clone(),
            print_challenge: None,
            protection: self.protection,
        }
    }

    /// Returns the fleet with these options. If there are none, it keeps the `earlier` ones.
    pub fn for_fleet(&self, named: FleetToJoin, earlier: Option<&Fleet>) -> Result<Fleet, Failure> {
        if let Some(file) = self.evidence.iter().find(|text| kind_named(text).is_none()) {
            let text = format!(
                "--evidence {file}: each renewal in a fleet needs fresh evidence; name a kind, such as nitro-tpm"
            );
            return Err(Failure::new(Status::Usage, text));
        }
        let Self { evidence, intermediate, sts, sts_authority, .. } = self.with_absolute_paths()?;
        let sts = Sts { server: sts, authority: sts_authority };
        let has_none = evidence.is_empty() && intermediate.is_empty() && sts == Sts::default();
        Ok(match earlier {
            Some(earlier) if has_none => Fleet { named, ..earlier.clone() },
            _ => Fleet { named, evidence, intermediate, sts },
        })
    }

    /// Returns the options for a service, which has another working directory.
    pub fn with_absolute_paths(&self) -> Result<Self, Failure> {
        let absolute = |file: &PathBuf| path::absolute(file).map_err(Failure::other);
        let of_evidence = |text: &String| match kind_named(text) {
            Some(_) => Ok(text.clone()),
            None => absolute(&text.into()).map(|file| file.display().to_string()),
        };
        Ok(Self {
            evidence: self.evidence.iter().map(of_evidence).collect::<Result<_, _>>()?,
            intermediate: self.intermediate.iter().map(absolute).collect::<Result<_, _>>()?,
            sts: self.sts.clone(),
            sts_authority: self.sts_authority.as_ref().map(absolute).transpose()?,
            protection: self.protection.resolved(),
        })
    }
}

/// Parses a server, also in the form of its HTTPS address. Returns `HOST:PORT`.
fn server(text: &str) -> Result<String, &'static str> {
    let plain = trim_copied(text).trim_start_matches("https://").trim_end_matches('/');
    let is_server = |server: &String| names::is_name(server) || server.parse::<SocketAddr>().is_ok();
    let found = [plain.to_owned(), format!("{plain}:443")].into_iter().find(is_server);
    found.ok_or("write a host with an optional port, as in sts.eu-west-1.amazonaws.com; STS needs HTTPS")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_a_host_or_its_https_address() {
        for text in ["sts.example", "sts.example:443", "https://sts.example/"] {
            assert_eq!(server(text).as_deref(), Ok("sts.example:443"));
        }
        for text in ["", "http://sts.example", "sts.example/path", "a b", "sts.example:x"] {
            assert!(server(text).is_err(), "{text}");
        }
    }
}
