//! Writes the file of a new cluster from flags, the inventory of its site, and questions.

mod file;
mod flags;
mod interview;
mod registry;
mod settings;

use anyhow::Result;

pub use self::{
    file::{indented, scalar},
    flags::Flags,
    interview::{Ask, Interview, Question},
    registry::Registry,
};
use crate::inventory::Inventory;

/// Returns the text of the file. Without `ask`, it fails with the list of all missing flags.
pub fn file(flags: &Flags, inventory: &Inventory, ask: Option<Ask<'_>>) -> Result<String> {
    let mut interview = Interview::new(ask);
    let has_registry = [
        &flags.registry,
        &flags.registry_ca,
        &flags.registry_login_secret,
    ]
    .into_iter()
    .any(Option::is_some);
    let registry = has_registry
        .then(|| Registry::collect(&mut interview, flags))
        .transpose()?;
    continue_with(&mut interview, flags, inventory, registry.as_ref())
}

/// Like [`file`], after other questions.
pub fn continue_with(
    interview: &mut Interview<'_>,
    flags: &Flags,
    inventory: &Inventory,
    registry: Option<&Registry>,
) -> Result<String> {
    let settings = settings::Settings::collect(flags, inventory, interview)?;
    Ok(file::render(flags, &settings, registry))
}
