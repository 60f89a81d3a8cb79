//! Tells admins what user data needs and what may go wrong, because a machine could report that only after its launch.

use std::path::Path;

use keymesh_client::disks::ServiceName;
use keymesh_wire::body::{FleetCloud, NewFleet};
use serde_json::{Value, json};

use super::{ROOT_IS_ENCRYPTED, Reader, Template};
use crate::error::AdminError;

/// Packaged databases, with the directories in which distributions keep their data.
const DATABASES: [(&[&str], &[&str]); 3] = [
    (&["postgresql"], &["/var/lib/postgresql", "/var/lib/pgsql"]),
    (&["mysql", "mysqld", "mariadb"], &["/var/lib/mysql"]),
    (&["mongod"], &["/var/lib/mongodb", "/var/lib/mongo"]),
];

const PRICE_OF_ROOTS: &str = "Each machine restarts once or twice to encrypt its root. It has no recovery passphrase, so it boots \
    only while it reaches the mesh.";

/// `docs/reference/fleet-machines.md` has the same list.
const IMAGES: &str = "\
Make the system's disk at least 1 GB larger than the image. Images:
  works in QEMU     Debian 13's packages, in the disk layouts of Debian, Ubuntu 22.04, and RHEL 9 on AWS
  expected to work  the images of Debian 12 and 13, Ubuntu 22.04 and 24.04, and RHEL 9 on AWS; none was tried in a cloud
  refused           Amazon Linux 2023, and RHEL 9 on Google Cloud and Azure; use another image, or only --disk
A machine that cannot continue says why on its serial console.";

impl Template {
    /// Returns a warning for each option that is valid, but probably a mistake.
    pub(in crate::fleet) fn doubts(&self, fleet: &NewFleet) -> Vec<String> {
        self.doubts_for(Reader::Fleet(fleet))
    }

    /// Checks the options for the machine with this name or id, and returns such warnings.
    #[doc(hidden)]
    pub fn check_for_machine(&self, machine: &str) -> Result<Vec<String>, AdminError> {
        if self.encrypts_root {
            return Err(AdminError::usage("user data encrypts only the roots of a fleet's machines")
                .hint("leave out --encrypt-root, and run `keymesh-agent volume encrypt-root` on this machine"));
        }
        if self.borrows {
            return Err(AdminError::usage("only the machines of a fleet ask for loans")
                .hint("leave out --loan, and lend this machine the key with `keymesh key lend`"));
        }
        self.for_machine(machine, "").map(|_| self.doubts_for(Reader::Machine(machine)))
    }

    fn doubts_for(&self, reader: Reader<'_>) -> Vec<String> {
        let mut doubts = Vec::new();
        for (disk, mount) in self.names(reader).unwrap_or_default() {
            let hides_files = (!self.copies_files && mount.path().starts_with("/var/lib")).then(|| {
                format!(
                    "if a package has created files in {mount}, the new disk hides them; --copy-files copies them to it"
                )
            });
            doubts.extend(if let Reader::Fleet(_) = reader { disk.doubt_in_template() } else { disk.doubt() });
            doubts.extend(mount.doubt(reader.provider()).or(hides_files));
        }
        doubts.extend(self.services.iter().filter_map(|service| service.doubt().or_else(|| self.misses_data(service))));
        if self.copies_files && self.services.is_empty() {
            doubts
                .push("--copy-files waits while a program uses the files; name its service with --service".to_owned());
        }
        doubts
    }

    /// Returns a warning if a database's usual directory stays unencrypted.
    fn misses_data(&self, service: &ServiceName) -> Option<String> {
        let name = service.stem().trim_end_matches(|last: char| last == '-' || last.is_ascii_digit());
        let (_, folders) = DATABASES.iter().find(|(names, _)| names.contains(&name))?;
        let has_disk = |folder: &&str| self.disks.iter().any(|(_, mount)| mount.path().starts_with(Path::new(folder)));
        (!self.encrypts_root && !folders.iter().any(has_disk)).then(|| {
            format!(
                "by default, {service} keeps its data in {}, which stays unencrypted; unless the image changes that, mount the \
                 disk there, with --copy-files",
                folders.join(" or ")
            )
        })
    }
}

/// Returns what admins have to know if this user data encrypts roots.
pub(crate) fn about_roots(text: &str) -> Vec<String> {
    // The list does not apply to user data of 0.4.0, which lets the root grow.
    let images = match text.contains(super::GROWTH_WAITS) {
        true => IMAGES,
        false => {
            "This user data prepares no stock image for that; to change this, repeat the command with all its options."
        }
    };
    if text.contains(ROOT_IS_ENCRYPTED) { [PRICE_OF_ROOTS, images].map(str::to_owned).into() } else { Vec::new() }
}

/// Returns the IAM policy that the role of a fleet on AWS needs.
pub fn role_policy(cloud: &FleetCloud) -> Option<Value> {
    let statement = json!({ "Effect": "Allow", "Action": "sts:GetWebIdentityToken", "Resource": "*" });
    matches!(cloud, FleetCloud::Aws(_)).then(|| json!({ "Version": "2012-10-17", "Statement": [statement] }))
}

/// Says where the user data belongs, and what else the cloud's template needs.
pub fn instructions(cloud: &FleetCloud) -> String {
    match (cloud, role_policy(cloud)) {
        (_, Some(policy)) => format!("Make it the user data of the launch template. Its role needs this permission:\n  {policy}"),
        (FleetCloud::Gcp(_), _) => {
            "Make it the metadata `startup-script` of the instance template, or `user-data` if the image has cloud-init. The \
             template needs the fleet's service account, but that needs no permissions."
                .to_owned()
        }
        _ => "Make it the custom data of the scale set, whose image needs cloud-init. The machines need no permissions.".to_owned(),
    }
}
