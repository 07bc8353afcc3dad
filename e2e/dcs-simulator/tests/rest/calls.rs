//! Runs the calls in `refusals.yaml` and `operations.yaml`. Each list of calls has a new site.
//!
//! `$name` is a saved part of an earlier response, and `$x257` is a text with 257 letters.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use dcs_simulator::site::inventory::SiteFile;
use reqwest::{Method, header::HeaderMap};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{self, Client, DATASTORE, TEMPLATE};

/// A call whose task ends before the next call.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Call {
    /// Method and path, which starts with `control/` for the control API. `UPLOAD` uploads a file
    /// with this name.
    call: String,
    #[serde(default)]
    body: Value,
    /// Headers, which replace those of a logged-in user. The path is complete.
    headers: Option<HashMap<String, String>>,
    /// Error code of the response or of the task.
    error: Option<u32>,
    /// HTTP status of a response with an error code. Default: 400.
    status: Option<u16>,
    /// Error codes of the response to several bodies. There is no other call.
    #[serde(default)]
    refused: Vec<(u32, Value)>,
    /// The task does not end.
    #[serde(default)]
    is_stalled: bool,
    /// Parts of the response by JSON pointer. `GET` is repeated until it returns them.
    #[serde(default)]
    has: BTreeMap<String, Value>,
    /// JSON pointers to parts of the response by the name for later calls.
    #[serde(default)]
    save: BTreeMap<String, String>,
}

type Saved = BTreeMap<String, Value>;

/// Replaces names by saved values.
fn filled(value: &Value, saved: &Saved) -> Value {
    let mut text = value.to_string();
    // Names that start with another name come first.
    for (name, value) in saved.iter().rev() {
        let part = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        text = text
            .replace(&format!("\"${name}\""), &value.to_string())
            .replace(&format!("${name}"), &part);
    }
    serde_json::from_str(&text).unwrap()
}

async fn run(client: &Client, call: &Call, saved: &mut Saved) {
    let (method, path) = call.call.split_once(' ').unwrap();
    let method = method.parse::<Method>().unwrap();
    let path = filled(&json!(path), saved);
    let path = path.as_str().unwrap();
    let body = filled(&call.body, saved);
    if method.as_str() == "UPLOAD" {
        return client.upload(path).await;
    }
    if !call.refused.is_empty() {
        for (code, body) in &call.refused {
            let (status, response) = client
                .call(method.clone(), path, &filled(body, saved))
                .await;
            assert_eq!(
                (status, &response["errorCode"]),
                (400, &json!(code.to_string())),
                "{path} {body}"
            );
        }
        return;
    }
    let has = filled(&json!(call.has), saved);
    let has_all = |response: &Value| {
        has.as_object()
            .unwrap()
            .iter()
            .all(|(at, part)| response.pointer(at) == Some(part))
    };
    let headers = call.headers.as_ref().map(|headers| {
        let headers: HashMap<String, String> =
            serde_json::from_value(filled(&json!(headers), saved)).unwrap();
        HeaderMap::try_from(&headers).unwrap()
    });
    let send = async || match (path.strip_prefix("control"), &headers) {
        (Some(path), _) => (
            200,
            client.control(method.clone(), path, body.clone()).await,
        ),
        (None, Some(headers)) => {
            let request = client.raw(method.clone(), path).headers(headers.clone());
            client::answer(client::send(request, &body).await).await
        }
        (None, None) => client.call(method.clone(), path, &body).await,
    };
    let (mut status, mut response) = send().await;
    for _ in 0..500 {
        if method != Method::GET || has_all(&response) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        (status, response) = send().await;
    }
    assert!(has_all(&response), "{call:?}: {response}");
    let expected_status = if response["errorCode"].is_null() {
        200
    } else {
        call.status.unwrap_or(400)
    };
    let code = match response["taskUri"].as_str().filter(|_| !call.is_stalled) {
        Some(task) => client.end_of(task).await["reason"].clone(),
        None => response["errorCode"].clone(),
    };
    let expected_code = json!(call.error.map(|code| code.to_string()));
    assert_eq!(
        (status, code),
        (expected_status, expected_code),
        "{call:?}: {response}"
    );
    saved.extend(
        call.save
            .iter()
            .map(|(name, at)| (name.clone(), response.pointer(at).unwrap().clone())),
    );
}

async fn run_all(calls: &[Call]) {
    let mut site = SiteFile::built_in().unwrap();
    let users = json!([
        {"name": "dora", "password": "Domain@1", "type": "domain"},
        {"name": "petra", "password": "Portal@1", "type": "local"},
        {"name": "rolf", "password": "Roleless@1", "type": "interconnect", "role": ""},
        {
            "name": "audrey",
            "password": "Auditor@1",
            "type": "interconnect",
            "role": "auditor",
            "connectNum": 1,
        },
    ]);
    site.users
        .extend(serde_json::from_value::<Vec<_>>(users).unwrap());
    let client = Client::on(site).await;
    let texts = [256, 257, 1025].map(|length| (format!("x{length}"), json!("x".repeat(length))));
    let mut saved: Saved = texts.into();
    let template = format!("/vms/{TEMPLATE}");
    for (name, value) in [
        ("site", "urn:sites:5A1C0D3E"),
        ("store", DATASTORE),
        ("template", &template),
        ("token", &client.token),
    ] {
        saved.insert(name.to_owned(), json!(value));
    }
    for call in calls {
        run(&client, call, &mut saved).await;
    }
    client.end().await;
}

/// Makes a test of each list of calls in a file, so that it can be selected by its name.
macro_rules! tests {
    ($file:ident: $($name:ident,)*) => {
        mod $file {
            fn lists() -> super::BTreeMap<String, Vec<super::Call>> {
                serde_saphyr::from_str(include_str!(concat!(stringify!($file), ".yaml"))).unwrap()
            }

            $(
                #[tokio::test(flavor = "multi_thread")]
                async fn $name() {
                    super::run_all(&lists()[stringify!($name)]).await;
                }
            )*

            #[test]
            fn has_a_test_for_each_list() {
                let mut lists = lists();
                $(lists.remove(stringify!($name));)*
                assert!(lists.is_empty(), "add these names to `tests!`: {:?}", lists.keys());
            }
        }
    };
}

tests! {
    refusals:
    unknown_paths_and_objects,
    invalid_and_unsupported_filters,
    invalid_clones,
    changes_of_a_vm_and_its_template_during_a_clone,
    changes_of_a_vm_that_is_cloned,
    operations_in_a_wrong_power_state,
    invalid_volumes,
    invalid_operations_on_attached_volumes,
    invalid_operations_on_media,
    invalid_files,
    invalid_drs_rules,
    calls_without_a_valid_token_or_site,
    calls_after_the_logout,
    calls_without_a_supported_version,
    changes_by_other_users_than_administrators,
    more_sessions_than_a_user_may_have,
    logins_of_a_locked_user,
    logins_with_wrong_headers,
    logins_by_the_state_of_the_account,
}

tests! {
    operations:
    find_objects_by_a_part_of_their_name,
    return_pages_and_folders_of_a_type,
    return_hosts_and_resources_of_a_cluster,
    return_datastore_clusters_and_port_groups,
    filter_and_sort_vms,
    return_nulls_in_lists_of_vms,
    ignore_urns_of_tasks_with_other_parameters,
    start_and_stop_a_vm_with_a_medium,
    attach_expand_and_detach_a_volume,
    number_the_slots_of_each_bus,
    expand_the_disks_of_a_running_vm_by_storage_and_policy,
    create_clones_in_folders_and_move_them,
    reboot_pause_hibernate_and_resume_a_vm,
    change_a_vm_and_its_custom_properties,
    clone_a_vm_with_an_existing_volume_to_a_host,
    create_templates_from_a_vm_and_a_template,
    delete_a_vm_but_keep_its_disks,
    find_and_expand_a_free_volume,
    create_find_and_delete_folders,
    cancel_waiting_tasks_only,
    return_features_of_an_operating_system,
    depend_on_the_storage_type_of_a_disk,
    start_clones_unless_autoboot_is_false,
    clone_requested_disks_of_which_copies_keep_the_size_of_the_template,
    leave_a_vm_without_disks_after_a_failed_clone_or_none,
    keep_an_existing_volume_after_a_failed_clone,
    keep_a_medium_after_a_power_off_since_release_8,
    start_the_vms_of_an_exclusion_rule_on_different_hosts,
}
