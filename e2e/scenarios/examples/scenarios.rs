//! Prints the list from which `cargo xtask test` knows the scenarios before it builds them.

fn main() -> serde_json::Result<()> {
    for listed in e2e::scenarios::list() {
        println!("{}", serde_json::to_string(&listed)?);
    }
    Ok(())
}
