//! The metrics of a bounded number of services. The leader reports them, since only it sees their traffic.

use std::collections::BTreeMap;

use meshstore_api::{
    limits,
    model::{
        health::{MeshHealth, ServiceHealth},
        service,
    },
};
use meshstore_node::{Activity, Node};
use meshstore_platform::metrics::{Text, label};

use super::mail::seconds;

/// `meshes` has the health of each mesh by its name.
pub(super) fn write(node: &Node, meshes: &[(String, MeshHealth)], text: &mut Text) {
    let activity: BTreeMap<_, _> = node.watches().queues().activity(service::PREFIX.as_bytes()).collect();
    let all = meshes.iter().flat_map(|(mesh, health)| health.services.iter().map(move |service| (mesh, service)));
    let mut chosen: Vec<_> = all.filter(|_| node.leads().is_some()).collect();
    chosen.sort_by_key(|(_, service)| service.ready > 0 && service.degraded == 0);
    let describe = |(mesh, service): (&String, &'_ ServiceHealth)| {
        let labels = format!("{},{}", label("mesh", mesh), label("service", &service.name));
        (labels, service.clone(), activity.get(service.address.as_bytes()).copied().unwrap_or_default())
    };
    let services: Vec<_> = chosen.into_iter().take(limits::METERED_MAILBOXES).map(describe).collect();

    let mut metric = |name: &str, kind: &str, help: &str, value: &dyn Fn(&ServiceHealth, &Activity) -> u64| {
        text.head(name, kind, help);
        services.iter().for_each(|(labels, health, seen)| text.value(name, labels, value(health, seen)));
    };
    metric("service_instances", "gauge", "Instances that are advertised.", &|health, _| health.instances.into());
    metric("service_ready_instances", "gauge", "Instances that are in use.", &|health, _| health.ready.into());
    metric("service_degraded_instances", "gauge", "Instances that take no mail, or lack their grant.", &|health, _| {
        health.degraded.into()
    });
    metric("service_backlog", "gauge", "Messages for a service, without dead letters.", &|health, _| {
        health.backlog.unwrap_or_default().messages
    });
    metric("service_errors_total", "counter", "Failed requests and redeliveries of a service.", &|_, seen| {
        seen.failed_requests.total + seen.redeliveries.total
    });
    text.head("service_request_seconds", "summary", "Time from a request for a service to its outcome.");
    for (labels, _, seen) in &services {
        text.value("service_request_seconds_sum", labels, seconds(seen.request_ms.total));
        text.value("service_request_seconds_count", labels, seen.requests.total);
    }
}
