//! Clusters of the class `basalt-v1`, with `kubectl basalt plan` and `why --watch`.

mod content;
pub mod drawn;
pub mod earlier;
mod edit;
pub mod edits;
pub mod examples;
pub mod file;
pub mod plans;
mod state;
