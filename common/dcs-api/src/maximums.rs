//! Maximums in the schemas of `DCSMachine` and its template. They are above the limits of any known
//! site, so that they refuse no VM that could be created.

use serde_json::{Value, json};

/// Maximum length of a text.
const LENGTH: u64 = 1024;
/// Maximum number of disks, and of the options of one.
const ITEMS: u64 = 128;

/// Returns the maximum of the field `quantity` of an object.
fn maximum_quantity(object: &str) -> Option<u64> {
    match object {
        "dcsMachineCpuSpec" => Some(1024),
        // 64 TiB in MB.
        "dcsMachineMemorySpec" => Some(64 << 20),
        // 256 TiB in GB.
        "dcsMachineDiskSpec" => Some(256 << 10),
        _ => None,
    }
}

/// Adds the maximums to a CRD. `path` leads to the spec of a machine.
pub(super) fn with_maximums(mut definition: Value, path: &[&str]) -> Value {
    let root = &mut definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    add(
        path.iter()
            .fold(root, |schema, field| &mut schema["properties"][field]),
        "",
    );
    definition
}

fn add(schema: &mut Value, name: &str) {
    match schema["type"].as_str() {
        Some("string") if schema.get("enum").is_none() => schema["maxLength"] = json!(LENGTH),
        Some("array") => {
            schema["maxItems"] = json!(ITEMS);
            add(&mut schema["items"], name);
        }
        Some("object") => {
            if let Some(maximum) = maximum_quantity(name) {
                schema["properties"]["quantity"]["maximum"] = json!(maximum);
            }
            for (name, field) in schema
                .get_mut("properties")
                .and_then(Value::as_object_mut)
                .into_iter()
                .flatten()
            {
                add(field, name);
            }
        }
        _ => {}
    }
}
