//! Exclusion rules: VMs of one rule run on different hosts.

use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{
        DeleteExclusionRuleRequest, DeleteExclusionRuleResponse, ExclusionRule,
        GetExclusionRuleRequest, PutExclusionRuleRequest,
    },
};
use reqwest::Method;
use serde_json::{Value, json};

use crate::{
    fault,
    session::Session,
    vrm::{
        codes,
        codes::done,
        ownership::{Permit, Rule},
        path_of,
    },
};

const EXCLUSION: i64 = 2;
const DELETE: i64 = 0;
const MODIFY: i64 = 1;
const CREATE: i64 = 2;

pub(super) async fn get(
    session: &Session,
    request: GetExclusionRuleRequest,
) -> Result<ExclusionRule, MachineError> {
    let rule = read(session, &request.compute_cluster_urn, &request.name).await?;
    session
        .check(request.owner.as_ref())
        .content_of_rule(&rule.machine_urns)
        .await?;
    Ok(rule)
}

async fn read(
    session: &Session,
    compute_cluster_urn: &str,
    name: &str,
) -> Result<ExclusionRule, MachineError> {
    let cluster = cluster(session, compute_cluster_urn).await?;
    check_drs_enabled(&cluster)?;
    find(&cluster, name)?
        .ok_or_else(|| MachineError::new(Reason::NotFound, format!("rule {name} does not exist")))
}

pub(super) async fn put(
    session: &Session,
    request: PutExclusionRuleRequest,
) -> Result<ExclusionRule, MachineError> {
    let check = session.check(request.owner.as_ref());
    let cluster = cluster(session, &request.compute_cluster_urn).await?;
    check_drs_enabled(&cluster)?;
    let present = find(&cluster, &request.name)?;
    let members_now = present
        .as_ref()
        .map(|rule| rule.machine_urns.as_slice())
        .unwrap_or_default();
    if let Some(rule_now) = &present
        && has_same_members(members_now, &request.machine_urns)
    {
        return check
            .content_of_rule(members_now)
            .await
            .map(|()| rule_now.clone());
    }
    let permit = check
        .rule(
            &request.compute_cluster_urn,
            members_now,
            &request.machine_urns,
        )
        .await?;
    let members: Vec<_> = permit
        .object()
        .members
        .iter()
        .map(|member| json!({"urn": member.urn, "name": member.name}))
        .collect();
    let mut rule = json!({"ruleName": request.name, "ruleType": EXCLUSION, "vms": members});
    match &present {
        Some(rule_now) => {
            rule["operationType"] = json!(MODIFY);
            rule["ruleIndex"] = json!(rule_now.index);
        }
        None => rule["operationType"] = json!(CREATE),
    }
    change(&permit, rule).await?;
    read(session, &request.compute_cluster_urn, &request.name).await
}

pub(crate) async fn delete(
    session: &Session,
    request: DeleteExclusionRuleRequest,
) -> Result<DeleteExclusionRuleResponse, MachineError> {
    let cluster = cluster(session, &request.compute_cluster_urn).await?;
    // Without DRS, rules can be neither deleted nor in force.
    if let Some(rule) = find(&cluster, &request.name)?
        && check_drs_enabled(&cluster).is_ok()
    {
        let check = session.check(request.owner.as_ref());
        let permit = check
            .rule(&request.compute_cluster_urn, &rule.machine_urns, &[])
            .await?;
        let body = json!({"operationType": DELETE, "ruleIndex": rule.index});
        match change(&permit, body).await {
            Err(error) if !codes::is(&error, done::RULE_GONE) => return Err(error),
            _ => {}
        }
    }
    Ok(DeleteExclusionRuleResponse {})
}

/// Sends only this rule, which leaves all other settings of the compute cluster unchanged.
async fn change(permit: &Permit<'_, Rule>, rule: Value) -> Result<(), MachineError> {
    let body = json!({"drsSetting": {"drsRules": [rule]}});
    let sent = permit.send::<Value>(Method::PUT, &permit.object().path, &[], Some(&body));
    fault::around("vrm-change-rule", sent).await.map(drop)
}

async fn cluster(session: &Session, urn: &str) -> Result<Value, MachineError> {
    session.vrm.get(&path_of(urn)?, &[]).await
}

/// Returns an error if computing resource scheduling (DRS) is off: VRM then keeps no rules.
pub(crate) fn check_drs_enabled(cluster: &Value) -> Result<(), MachineError> {
    if cluster["isEnableDrs"] != false {
        return Ok(());
    }
    let name = cluster["name"].as_str().unwrap_or_default();
    let message = format!(
        "compute cluster {name} does not support rules; enable computing resource scheduling (DRS)"
    );
    Err(MachineError::new(Reason::Unsupported, message))
}

/// Finds a rule by name. Its index is not stable: it changes when other rules are edited.
fn find(cluster: &Value, name: &str) -> Result<Option<ExclusionRule>, MachineError> {
    let rules = cluster["drsSetting"]["drsRules"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let Some(rule) = rules.iter().find(|rule| rule["ruleName"] == name) else {
        return Ok(None);
    };
    if rule["ruleType"] != EXCLUSION {
        return Err(MachineError::new(
            Reason::Conflict,
            format!("rule {name} exists, but is not an exclusion rule"),
        ));
    }
    let members = rule["vms"].as_array().into_iter().flatten();
    Ok(Some(ExclusionRule {
        name: name.to_owned(),
        index: rule["ruleIndex"].as_i64().unwrap_or_default(),
        machine_urns: members
            .filter_map(|vm| Some(vm["urn"].as_str()?.to_owned()))
            .collect(),
    }))
}

fn has_same_members(a: &[String], b: &[String]) -> bool {
    let sorted = |list: &[String]| {
        let mut list = list.to_vec();
        list.sort();
        list
    };
    sorted(a) == sorted(b)
}
