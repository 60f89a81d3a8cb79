//! A plan in the directory that `keymesh plan` wrote, as `keymesh setup` needs it.

use std::path::{Path, PathBuf};

use keymesh_admin::error::AdminError;
use keymesh_admin::session::committee::CommitteeText;
use keymesh_advisor::planner::Plan;

use super::continuous_backups::Buckets;
use super::persons::Persons;
use super::{ANSWERS, ansible, answers_file, steps, tenant_file};

pub(crate) struct SavedPlan {
    pub mesh: Plan,
    persons: Persons,
    folder: PathBuf,
}

impl SavedPlan {
    /// Plans the mesh again from the saved answers, which gives the same result.
    pub(crate) fn read(folder: &Path) -> Result<Self, AdminError> {
        if !folder.join(ANSWERS).is_file() {
            return Err(AdminError::usage(format!("{} is not a directory with the file {ANSWERS}", folder.display()))
                .hint("name the directory that `keymesh plan` wrote"));
        }
        let (mesh, persons) = answers_file::read(&folder.join(ANSWERS))?;
        Ok(Self { mesh, persons, folder: folder.to_owned() })
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Returns the tenant's file. A plan without a cloud has one only if the user has written it.
    pub(crate) fn tenant_file(&self) -> Option<PathBuf> {
        Some(self.file(tenant_file::FILE)).filter(|file| file.exists() || tenant_file::Cloud::of(&self.mesh).is_some())
    }

    /// Returns the admins. The first one sets the mesh up.
    pub(crate) fn admins(&self) -> Vec<String> {
        self.persons.admins(&self.mesh.answers)
    }

    pub(crate) fn holders(&self) -> [String; 3] {
        self.persons.holders()
    }

    pub(crate) fn approvals(&self) -> u8 {
        u8::try_from(self.mesh.answers.approvals).expect("a plan has few admins")
    }

    /// Returns the number of approvals, unless a new tenant gets it by default.
    pub(crate) fn unusual_approvals(&self) -> Option<u8> {
        (!steps::has_default_approvals(&self.mesh)).then(|| self.approvals())
    }

    /// Returns the committees of the root, or none if they are the default.
    pub(crate) fn committees(&self) -> Vec<CommitteeText> {
        steps::committees(&self.mesh)
    }

    /// Returns the files with credentials that the scripts for the buckets write.
    pub(crate) fn credentials(&self) -> Vec<String> {
        Buckets::of(&self.mesh).all_credentials()
    }

    pub(crate) fn playbook_command(&self) -> String {
        ansible::command(&self.folder)
    }
}
