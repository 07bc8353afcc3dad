//! Lets a cache hold only some objects of its kind, for clusters whose users are not trusted.

use std::sync::Arc;

use super::decode::Decoded;

/// Whether a cache holds an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It does.
    Keep,
    /// Nothing needs the object.
    Ignore,
    /// The object may be needed, but the cache has no room for it.
    OverLimit,
}

/// Judges an object, and may remove fields from it. The number is that of the cached objects, or 0
/// if the object is one of them.
pub(super) type Filter<K> = Arc<dyn Fn(&mut K, usize) -> Admission + Send + Sync>;

/// A cache with a filter does not remember invalid objects either, because they have no limit.
pub(super) fn admit<K>(
    filter: Option<&Filter<K>>,
    object: &mut Decoded<K>,
    cached: usize,
) -> Admission {
    match (filter, &mut object.0) {
        (None, _) => Admission::Keep,
        (Some(filter), Ok(object)) => filter(object, cached),
        (Some(_), Err(_)) => Admission::OverLimit,
    }
}
