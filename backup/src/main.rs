//! Entry point of the add-on for backups.

use std::process::ExitCode;

#[tokio::main]
async fn main() -> ExitCode {
    let result = backup::run(manager::cli::parse()).await;
    result.map_or_else(
        |error| {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}
