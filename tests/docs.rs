//! Checks the manual: every file, page and heading that it mentions exists, and every page that a comment mentions.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The directories that paths in the manual start with, seen from the root of the repository.
const DIRECTORIES: [&str; 12] = [
    ".ci/",
    "agent/",
    "appliance/",
    "benches/",
    "docs/",
    "manual/",
    "mesh/",
    "monitoring/",
    "node/",
    "sim/",
    "testnet/",
    "tests/",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

/// Returns the files with this extension in `directory` and below.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("the directory is readable") {
        let path = entry.expect("the directory is readable").path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|ending| ending == extension) {
            found.push(path);
        }
    }
    found
}

/// Returns the text of a page without its code blocks.
fn prose(page: &Path) -> String {
    read(page).split("```").step_by(2).collect()
}

/// Returns the anchors that GitHub derives from the headings of a page.
fn anchors(page: &Path) -> BTreeSet<String> {
    let anchor = |heading: &str| -> String {
        let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        text.chars().filter(|letter| letter.is_alphanumeric() || "-_".contains(*letter)).collect()
    };
    prose(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// Returns whether a link leads to an existing file and heading.
fn leads_somewhere(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    link.starts_with("https://") || target.exists() && (anchor.is_empty() || anchors(&target).contains(anchor))
}

/// Returns whether text in backticks is a path from the root of the repository.
fn is_path(text: &str) -> bool {
    DIRECTORIES.iter().any(|directory| text.starts_with(directory))
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-".contains(letter))
}

#[test]
fn links_and_paths_in_the_manual_exist() {
    let mut pages = files(&root().join("docs"), "md");
    pages.extend(["README.md", "CONTRIBUTING.md", "CHANGELOG.md", "SECURITY.md"].map(|page| root().join(page)));
    let mut missing = Vec::new();
    for page in pages {
        let prose = prose(&page);
        let links = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let paths = prose.split('`').skip(1).step_by(2).filter(|text| is_path(text));
        let links = links.filter(|link| !leads_somewhere(&page, link));
        let paths = paths.filter(|path| !root().join(path).exists());
        missing.extend(links.chain(paths).map(|target| format!("{}: {target}", page.display())));
    }
    assert!(missing.is_empty(), "the manual mentions what does not exist:\n{}", missing.join("\n"));
}

#[test]
fn each_decision_is_one_paragraph_that_says_when_to_reconsider_it() {
    let page = read(&root().join("docs/internals/decisions.md"));
    let decisions: Vec<&str> = page.split("\n#").filter_map(|section| section.strip_prefix("## ")).collect();
    assert!(decisions.len() > 20, "docs/internals/decisions.md has only {} headings with `###`", decisions.len());
    for decision in decisions {
        let (title, text) = decision.split_once('\n').unwrap_or((decision, ""));
        assert!(!text.trim().contains("\n\n"), "the decision `{title}` has more than one paragraph");
        let has_condition = text.replace('\n', " ").contains("**Reconsider if** ");
        assert!(has_condition, "the decision `{title}` lacks a sentence that begins with `**Reconsider if**`");
    }
}

#[test]
fn pages_in_comments_exist() {
    let mut missing = Vec::new();
    for source in DIRECTORIES.iter().flat_map(|directory| files(&root().join(directory), "rs")) {
        let text = read(&source);
        let comments = text.lines().filter(|line| line.trim_start().starts_with("//"));
        for mention in comments.flat_map(|comment| comment.split("`docs/").skip(1)) {
            let page = mention.split(['`', '#']).next().unwrap_or_default();
            if !root().join("docs").join(page).exists() {
                missing.push(format!("{}: docs/{page}", source.display()));
            }
        }
    }
    assert!(missing.is_empty(), "comments mention pages that do not exist:\n{}", missing.join("\n"));
}

fn troubleshooting() -> PathBuf {
    root().join("docs/reference/troubleshooting.md")
}

/// Returns the texts in backticks in the first column of the table below a heading of the page for troubleshooting.
fn first_column(heading: &str) -> BTreeSet<String> {
    let page = read(&troubleshooting());
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).expect("the section exists");
    let cells = section.lines().filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

#[test]
fn every_error_code_has_a_remedy() {
    let source = read(&root().join("mesh/wire/src/error.rs"));
    let (_, rest) = source.split_once("pub enum Code {\n").expect("the codes");
    let variants = rest.lines().take_while(|line| *line != "}").map(str::trim).filter(|line| !line.starts_with("//"));
    let codes: BTreeSet<String> = variants.filter_map(|line| line.strip_suffix(',')).map(str::to_owned).collect();
    assert_eq!(first_column("Error codes"), codes, "update the table in docs/reference/troubleshooting.md");
}

#[test]
fn every_alert_links_to_the_section_that_names_it() {
    const RUNBOOK: &str = "runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#";
    let page = read(&troubleshooting());
    let rules = read(&root().join("monitoring/keymesh.rules.yml"));
    let alerts: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(alerts.len() > 20, "{alerts:?}");
    for rule in alerts {
        let alert = rule.lines().next().expect("a name");
        let section = page.split("\n## ").find(|section| section.contains(&format!("`{alert}`")));
        let section = section.unwrap_or_else(|| panic!("docs/reference/troubleshooting.md does not name {alert}"));
        let heading = section.lines().next().expect("a heading");
        let link = format!("{RUNBOOK}{}\n", heading.to_lowercase().replace(' ', "-"));
        assert!(rule.contains(&link), "{alert} needs the annotation {link}");
    }
}

/// Warnings are free text. So this test finds outdated quotes, and files that warn without being quoted, but not a
/// further warning in a quoted file. A test of `keymesh-advisor` checks the table of conditions.
#[test]
fn warnings_of_nodes_are_quoted() {
    const WARNS: [&str; 6] = [".warn(", ".warn_while(", ".warn_about(", "::Warn(", "::WarnWhile(", "Warning::"];
    /// These files only forward the texts of others.
    const FORWARDERS: [&str; 6] = [
        "mesh/src/local_node/mod.rs",
        "node/server/src/node/relay.rs",
        "node/server/src/node/warnings.rs",
        "node/server/src/runtime/core.rs",
        "node/server/src/runtime/health.rs",
        "node/server/src/runtime/open.rs",
    ];
    let quotes = first_column("Warnings of nodes");
    let mut outdated = quotes.clone();
    let mut unquoted = Vec::new();
    let directories = ["mesh/src", "mesh/wire/src", "node/server/src"];
    for source in directories.iter().flat_map(|directory| files(&root().join(directory), "rs")) {
        let name = source.strip_prefix(root()).expect("a path in the repository").display().to_string();
        if name.contains("test") {
            continue;
        }
        // Joins the lines of long strings.
        let text = read(&source).split_whitespace().collect::<Vec<_>>().join(" ").replace("\\ ", "");
        outdated.retain(|quote| !text.contains(quote.as_str()));
        let warns = WARNS.iter().any(|call| text.contains(*call)) && !FORWARDERS.contains(&name.as_str());
        if warns && !quotes.iter().any(|quote| text.contains(quote.as_str())) {
            unquoted.push(name);
        }
    }
    assert!(outdated.is_empty(), "docs/reference/troubleshooting.md quotes warnings that do not exist: {outdated:?}");
    assert!(unquoted.is_empty(), "add the warnings of these files to docs/reference/troubleshooting.md: {unquoted:?}");
}

#[test]
fn the_manifests_for_kubernetes_listen_on_both_versions_of_ip() {
    let node = include_str!("../node/package/containers/kubernetes.yaml");
    for manifest in [node, include_str!("../node/gateway/package/kubernetes-deployment.yaml")] {
        assert!(manifest.contains("\"[::]:") && !manifest.contains("0.0.0.0:"));
    }
}
