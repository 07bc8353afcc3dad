//! Writes the file of a new cluster from flags, the inventory of its site, and questions.

mod file;
mod flags;
mod interview;
mod model;
mod registry;
mod settings;
mod ssh;

use anyhow::Result;

pub use self::{
    file::{Additions, indented, scalar},
    flags::Flags,
    interview::{Ask, Interview, Question, path_in},
    model::Model,
    registry::Registry,
};
use crate::inventory::Inventory;

/// Returns the text of the file. Without `ask`, it fails with the list of all missing flags.
pub fn file(
    flags: &Flags,
    inventory: &Inventory,
    mut additions: Additions,
    ask: Option<Ask<'_>>,
) -> Result<String> {
    let mut interview = Interview::new(ask);
    additions.registry = Registry::of_flags(&mut interview, flags, additions.registry)?;
    continue_with(&mut interview, flags, inventory, additions)
}

/// Like [`file`], after other questions.
pub fn continue_with(
    interview: &mut Interview<'_>,
    flags: &Flags,
    inventory: &Inventory,
    mut additions: Additions,
) -> Result<String> {
    let settings = settings::Settings::collect(flags, inventory, interview)?;
    additions.control_plane_ha &= flags.control_plane == 3 && settings.has_drs(inventory);
    Ok(file::render(flags, &settings, &additions))
}
