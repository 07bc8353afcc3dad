//! Programs that are built for users have the libraries of upstream's own `go.mod`.

use xtask::{
    paths,
    toolchain::{
        etcd,
        exact::{Exact, KUBERNETES},
    },
};

#[test]
fn shipped_programs_have_exactly_the_libraries_of_upstream() {
    let kubernetes = KUBERNETES
        .into_iter()
        .map(|folder| Exact::kubernetes(folder).unwrap());
    let runtime = [Exact::containerd().unwrap(), Exact::runc()];
    for programs in kubernetes
        .chain(runtime)
        .chain(etcd::ALL.iter().flat_map(Exact::etcd))
    {
        let directory = tempfile::tempdir().unwrap();
        programs.write_module(directory.path()).unwrap();
        let differences = programs.differences(directory.path()).unwrap();
        assert!(
            differences.is_empty(),
            "{:?}: {differences:#?}",
            programs.names().next()
        );
    }
}

#[test]
fn comparison_detects_the_shared_libraries_of_the_test_platform() {
    let shared = paths::workspace().join("e2e/toolchain/kubernetes-previous");
    let differences = Exact::kubernetes("kubernetes-previous")
        .unwrap()
        .differences(&shared)
        .unwrap();
    assert!(
        differences
            .iter()
            .any(|line| line.starts_with("google.golang.org/grpc is v1.")),
        "{differences:#?}"
    );
}
