//! `keymesh apply` and `keymesh export`: keep a tenant in a file.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::tenant_file::{self, Extras};

use crate::input::confirm::Consent;
use crate::output::Output;

/// Maximum size of a report in Markdown. GitHub accepts comments of 65,536 characters.
const MARKDOWN_BYTES: usize = 60_000;

/// The options of `keymesh apply`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh apply tenant.toml --check
  keymesh apply tenant.toml --check --markdown > comment.md
  keymesh apply tenant.toml --as ci.key

It never destroys a key, undoes a revocation, or changes admins or roots. The exit status is 0 if everything is in effect, 7 if
something waits or --check finds a difference, and 1 if a step failed or needs another command.")]
pub(crate) struct Apply {
    /// The tenant's file; `keymesh export` writes a first one
    pub file: PathBuf,
    /// Show the differences and their effects, and change nothing
    #[arg(long)]
    pub check: bool,
    /// Print them as Markdown, for a comment on a pull request
    #[arg(long, requires = "check")]
    pub markdown: bool,
    /// Also remove the roles, permits, evidence, issuers, fleets and clients that the file lacks
    #[arg(long)]
    pub prune: bool,
    #[command(flatten)]
    pub consent: Consent,
}

pub(crate) fn apply(env: &Env, Apply { file, check, markdown, prune, consent }: &Apply) -> Result<Output, AdminError> {
    let difference = tenant_file::compare(env, file, if *prune { Extras::Prune } else { Extras::Keep })?;
    let mut result = difference.describe();
    if !check && difference.has_operations() {
        difference.ensure_applicable()?;
        consent.ask(env, || result.lines())?;
        result = difference.apply(env, |plan| consent.agree(env, plan));
    }
    let output = Output { is_pending: result.is_pending(), ..Output::summary(&result) };
    Ok(if *markdown { Output { text: as_markdown(&output.text), ..output } } else { output })
}

/// Puts a report into a block of code, in which no text of a user can become a link, a mention or markup. The last lines have the
/// effects and the result, so a long report loses its middle.
fn as_markdown(report: &str) -> String {
    // The signs of differences start their lines, so that they get colours.
    let lines =
        report.lines().map(|line| match line.strip_prefix("    ").and_then(|detail| detail.split_at_checked(1)) {
            Some((sign @ ("+" | "-"), rest)) => format!("{sign}   {rest}"),
            _ => line.to_owned(),
        });
    let mut text = lines.collect::<Vec<_>>().join("\n");
    if text.len() > MARKDOWN_BYTES {
        let (start, end) =
            (text.floor_char_boundary(MARKDOWN_BYTES / 2), text.ceil_char_boundary(text.len() - MARKDOWN_BYTES / 2));
        text.replace_range(start..end, "\n[a part is left out; run `keymesh apply --check` to see all]\n");
    }
    // A line with as many backticks as the fence would end the block.
    let longest = text.split(|letter| letter != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest.max(2) + 1);
    format!("### keymesh apply\n\n{fence}diff\n{text}\n{fence}")
}

pub(crate) fn export(env: &Env) -> Result<Output, AdminError> {
    Ok(Output::summary(&tenant_file::export(env)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_users_cannot_leave_the_block_of_code() {
        let markdown = as_markdown("~ policy of shop\n    + // ```` @team [a](b)\n    - old");
        assert_eq!(
            markdown,
            "### keymesh apply\n\n`````diff\n~ policy of shop\n+    // ```` @team [a](b)\n-    old\n`````"
        );
    }

    #[test]
    fn a_long_report_keeps_its_result() {
        let markdown = as_markdown(&format!("{}the result", "+ rôle\n".repeat(20_000)));
        assert!(markdown.len() < MARKDOWN_BYTES + 200 && markdown.ends_with("the result\n```"));
    }
}
