//! The cluster templates and the class `dcs` render what they rendered in the last release.

use std::fs;

use xtask::{command::git, paths, releases};

#[test]
fn only_comments_at_the_top_have_changed_since_the_last_release() {
    let checkout = paths::workspace();
    let release = releases::list(&checkout).unwrap().pop().unwrap();
    release.require_commit(&checkout).unwrap();
    let body = |text: &str| -> Vec<String> {
        let lines = text.trim_end().lines();
        let lines = lines.skip_while(|line| line.starts_with('#'));
        lines.map(str::to_owned).collect()
    };
    for name in [
        "cluster-template",
        "cluster-template-persistent-disks",
        "cluster-template-topology",
        "clusterclass-dcs",
    ] {
        let path = format!("infra-dcs/templates/{name}.yaml");
        let released = git(&checkout, &["show", &format!("{}:{path}", release.commit)]).unwrap();
        let current = fs::read_to_string(checkout.join(&path)).unwrap();
        assert!(body(&current) == body(&released), "{path} has changed");
    }
}
