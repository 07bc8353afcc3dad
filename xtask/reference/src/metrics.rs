//! Metrics of all providers, from samples in the `OpenMetrics` text format.

use std::collections::BTreeSet;

use crate::markdown::cell;

const INTRODUCTION: &str = "\
# Metrics

Each provider serves its metrics at `/metrics` of `--diagnostics-address`. [Monitoring](../operate.md#monitoring)
describes alerts, a dashboard, and metrics of DCS objects.
";

/// Returns the page.
pub fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (heading, introduction, samples) in [
        (
            "All providers",
            "The names and labels are those of controller-runtime where it has the same metric.",
            manager::metrics::Metrics::samples(),
        ),
        (
            "Control plane provider",
            "",
            controlplane_kubeadm::controlplane::metrics::samples(),
        ),
        ("DCS provider", "", dcs_controller::metrics::samples()),
        ("Backups", "", backup::metrics::samples()),
        (
            "DCS sites",
            "The DCS provider also serves the metrics of its adapter.",
            dcs_adapter::metrics::MetricsRegistry::samples(),
        ),
    ] {
        page.push_str(&format!("\n## {heading}\n\n{introduction}"));
        page.push_str(if introduction.is_empty() { "" } else { "\n\n" });
        page.push_str(&format!(
            "| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n{}",
            table(&samples)
        ));
    }
    page
}

/// Returns a row for each metric, sorted by name.
fn table(samples: &str) -> String {
    let mut rows = BTreeSet::new();
    let mut help = "";
    let mut type_ = "";
    for line in samples.lines() {
        if let Some(described) = line.strip_prefix("# HELP ") {
            help = described.split_once(' ').unwrap_or_default().1;
        } else if let Some(typed) = line.strip_prefix("# TYPE ") {
            type_ = typed.split_once(' ').unwrap_or_default().1;
        } else if let Some((name, rest)) = line
            .split_once(['{', ' '])
            .filter(|_| !line.starts_with('#'))
        {
            let labels = rest.split_once('}').unwrap_or_default().0;
            let name = if type_ == "histogram" {
                name.rsplit_once('_').unwrap_or_default().0
            } else {
                name
            };
            let labels = labels
                .split("=\"")
                .filter_map(|part| part.rsplit(['"', ',']).next());
            let labels: Vec<_> = labels
                .filter(|label| !label.is_empty() && *label != "le")
                .map(|label| format!("`{label}`"))
                .collect();
            rows.insert(format!(
                "| `{name}` | {type_} | {} | {} |\n",
                labels.join(", "),
                cell(help)
            ));
        }
    }
    rows.into_iter().collect()
}
