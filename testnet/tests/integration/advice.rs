//! Advised commands act where the user's command did.

use std::fs;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::tool::Tool;

#[test]
fn advice_repeats_only_the_options_that_differ_from_the_defaults() {
    let (folder, id) = (tempfile::tempdir().expect("a directory"), "01".repeat(32));
    let context = format!("version = 1\nmesh = 'mesh_{id}'\ntenant = 'ten_{id}'\ntenants.acme = 'ten_{id}'\n");
    for file in ["usual.toml", "an other.toml"] {
        fs::write(folder.path().join(file), &context).expect("a context");
    }
    let tool = Tool::new(&Binaries::build().expect("the programs").keymesh, &folder.path().join("commands.log"));
    let tool = tool.working_in(folder.path()).setting("KEYMESH_CONTEXT", "usual.toml");
    for (options, added) in [
        (["--tenant=acme", "--context=./usual.toml"], ""),
        (["--tenant=beta", "--context=an other.toml"], " --tenant beta --context 'an other.toml'"),
        (["--tenant=beta", "--json"], " --tenant beta"),
    ] {
        let said = tool.with(options).run(["status"]).expect("an error").stderr;
        assert!(said.contains("`keymesh node join`") && said.contains(&format!("`keymesh node add{added}`")), "{said}");
    }
}
