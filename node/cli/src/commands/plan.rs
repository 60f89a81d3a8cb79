//! `keymesh plan`: plans a mesh from a few answers. It needs no node and changes none.

mod ansible;
mod answers_file;
mod continuous_backups;
mod node_step;
mod persons;
mod questions;
mod saved;
mod steps;
mod tenant_file;
pub(super) mod user_data;

use std::fs;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::generated;
use keymesh_admin::report::plan::{PlanReport, markdown};
use keymesh_admin::text::format::{path_text, to_json};
use keymesh_admin::text::view::Detail;
use keymesh_wire::printable::shell_word;
use serde_json::json;

use self::continuous_backups::Buckets;
pub(crate) use self::continuous_backups::{SAFE, SPARE};
pub(crate) use self::persons::HOLDERS_NEEDED;
use self::persons::Persons;
pub(crate) use self::saved::SavedPlan;
use self::tenant_file::Cloud;
use self::user_data::UserData;
use crate::output::Output;

/// The directory for plans that were made in a dialog.
const DIR: &str = "keymesh-plan";
/// The file from which `keymesh setup` plans the mesh again.
const ANSWERS: &str = "answers.toml";

/// A mesh to plan.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh plan                                       # asks questions, and writes the plan to keymesh-plan/
  keymesh plan --example > answers.toml
  keymesh plan --answers answers.toml --out plan
  keymesh plan --answers answers.toml --json
  keymesh plan --answers answers.toml --out plan --genesis mesh.genesis    # also writes user data for cloud-init

The plan names the nodes and custodians, the commands that build the mesh, and the failures that it survives. If your wishes
are impossible, the error names the nearest possible ones.")]
pub(crate) struct Wanted {
    /// Read the answers from this file instead of asking
    #[arg(long, value_name = "FILE")]
    answers: Option<PathBuf>,
    /// Write plan.md, plan.json, answers.toml, tenant.toml, an Ansible playbook and scripts for the buckets to this directory [default: none, or keymesh-plan after questions]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Print a file of answers with explanations
    #[arg(long, conflicts_with_all = ["answers", "out", "genesis"])]
    example: bool,
    #[command(flatten)]
    user_data: UserData,
}

/// Plans the mesh, or prints an example of the answers.
pub fn run(wanted: &Wanted) -> Result<Output, AdminError> {
    if wanted.example {
        let text = answers_file::render(&answers_file::example(), &Persons::default());
        return Ok(Output::new(text.clone(), json!({ "answers": text })));
    }
    let ((plan, persons), out) = match &wanted.answers {
        Some(file) => (answers_file::read(file)?, wanted.out.clone()),
        None if io::stdin().is_terminal() && io::stderr().is_terminal() => {
            let plan = questions::ask(&mut io::stdin().lock(), &mut io::stderr().lock())?;
            (plan, Some(wanted.out.clone().unwrap_or_else(|| DIR.into())))
        }
        None => {
            return Err(AdminError::usage("questions need a terminal")
                .hint("in a script, pass --answers FILE (`keymesh plan --example` prints such a file)"));
        }
    };
    let saved = match (&out, &wanted.answers) {
        (Some(out), _) => out.join("plan.json"),
        (None, Some(answers)) => answers.clone(),
        (None, None) => PathBuf::from("plan.json"),
    };
    let simulation = format!("keymesh-testnet up --plan {} --test-failures", shell_word(&path_text(&saved)));
    let steps = steps::steps(&plan, &persons, out.as_deref(), wanted.user_data.is_wanted());
    let mut scripts = wanted.user_data.files(&plan)?;
    let buckets = Buckets::of(&plan);
    scripts.extend(buckets.scripts().into_iter().chain(ansible::files(&plan, &buckets)));
    let mut report = PlanReport::of(plan, steps, simulation);
    if let Some(out) = &out {
        let is_hosted = !report.plan.answers.service_provider.is_empty();
        report.setup = (!is_hosted).then(|| format!("keymesh setup {} --passphrase", shell_word(&path_text(out))));
        report.files = write(&report, &persons, &scripts, out)?;
        write_tenant_file(&mut report, out)?;
    }
    Ok(Output::of(&report, Detail::Summary))
}

/// Writes the files of a plan. Returns their names, and those of older files that were kept.
fn write(
    report: &PlanReport,
    persons: &Persons,
    scripts: &[(String, String)],
    out: &Path,
) -> Result<Vec<String>, AdminError> {
    let failed = |path: &Path, doing| {
        let path = path.to_owned();
        move |source| AdminError::file(path, doing, source)
    };
    fs::create_dir_all(out).map_err(failed(out, "create"))?;
    let mut files = Vec::new();
    let pages = [
        ("plan.md", markdown(report)),
        ("plan.json", format!("{:#}\n", to_json(report))),
        (ANSWERS, answers_file::render(&report.plan.answers, persons)),
    ];
    for (name, text) in pages.into_iter().chain(scripts.iter().map(|(name, text)| (name.as_str(), text.clone()))) {
        let path = out.join(name);
        let kept = generated::write(&path, &text).map_err(failed(&path, "write"))?;
        files.extend([Some(path), kept].iter().flatten().map(|path| path_text(path)));
    }
    Ok(files)
}

/// Writes the tenant's file unless it exists, because the user fills it in, and it then describes the real tenant.
fn write_tenant_file(report: &mut PlanReport, out: &Path) -> Result<(), AdminError> {
    let Some(cloud) = Cloud::of(&report.plan) else { return Ok(()) };
    let (path, text) = (out.join(tenant_file::FILE), cloud.file(&report.plan.answers.name));
    if !path.exists() {
        generated::write(&path, &text).map_err(|source| AdminError::file(&path, "write", source))?;
        report.files.push(path_text(&path));
    } else if fs::read(&path).ok().as_deref() != Some(text.as_bytes()) {
        let file = path_text(&path);
        report
            .warnings
            .push(format!("NOTE: {file} was kept as it is; check that its tenant and its cloud fit this plan"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn scripts_can_read_a_plan() {
        let answers = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testnet/plans/three-clouds.toml");
        let (plan, _) = answers_file::read(&answers).expect("a plan");
        // The form of steps is fixed, but their commands and texts may improve.
        let golden: serde_json::Value =
            serde_json::from_str(include_str!("../../tests/golden/plan.json")).expect("JSON");
        let steps = serde_json::from_value(golden["steps"].clone()).expect("steps");
        let simulation = "keymesh-testnet up --plan three-clouds.toml --test-failures".to_owned();
        assert_json_matches("plan", &PlanReport::of(plan, steps, simulation));
    }

    #[test]
    fn a_plan_and_its_answers_are_written() {
        let folder = tempfile::tempdir().expect("a folder");
        let answers = folder.path().join("mine.toml");
        let example = answers_file::render(&answers_file::example(), &Persons::default());
        fs::write(&answers, example.replace("admin_names = []", r#"admin_names = ["ida", "jo", "kim"]"#))
            .expect("written");
        let out = folder.path().join("plan");
        let wanted = |answers: PathBuf| Wanted {
            answers: Some(answers),
            out: Some(out.clone()),
            example: false,
            user_data: UserData::default(),
        };
        let output = run(&wanted(answers)).expect("a plan");
        let read = |name: &str| fs::read_to_string(out.join(name)).expect("a file");
        let saved: serde_json::Value = serde_json::from_str(&read("plan.json")).expect("JSON");
        assert_eq!(saved["committees"], output.json["committees"]);
        assert_eq!(saved["answers"]["name"], "acme");
        assert!(read("plan.md").contains("```mermaid\n"));
        assert!(read("tenant.toml").contains("[fleets.web]\naccount = \"aws:"));
        fs::write(out.join("tenant.toml"), "edited").expect("written");
        // The saved answers give the same plan.
        let again = run(&wanted(out.join("answers.toml"))).expect("a plan");
        assert_eq!((&again.json["nodes"], &*read("tenant.toml")), (&output.json["nodes"], "edited"));
        assert_eq!(again.json["files"].as_array().map(Vec::len), Some(7), "equal files are not kept twice");
        assert!(read("plan.md").contains("--admin ida --admin jo --admin kim"));
        let is_noted = [output, again].map(|output| output.text.contains("tenant.toml was kept"));
        assert_eq!(is_noted, [false, true]);
    }
}
