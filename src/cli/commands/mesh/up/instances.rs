//! The instances that `mesh up` advertises, and the health checks that decide whether they are ready.

use std::{future::pending, time::Duration};

use clap::Args;
use futures_util::future::{join_all, try_join_all};
use meshstore_api::model::service;
use meshstore_client::run::{EngineRunner, Service};
use tokio::time::{MissedTickBehavior, interval};

use super::probe::Probe;
use crate::{failure::Failure, input::options::duration, output::Output};

const MIN_CHECK_TIME: Duration = Duration::from_millis(100);
const MAX_CHECK_TIME: Duration = Duration::from_hours(24);

#[derive(Args, Debug)]
pub(super) struct Instances {
    /// Advertise an instance of a service while the node is present; implies --stay, and can be repeated
    #[arg(long, value_name = "NAME:PORT[,TAG...]", value_parser = parse_service)]
    advertise: Vec<Service>,
    /// Keep an advertised instance ready only while tcp://HOST:PORT, http[s]://HOST[:PORT]/PATH or grpc://HOST:PORT[/SERVICE] is
    /// healthy; can be repeated
    #[arg(long, value_name = "NAME[:PORT]=URL", value_parser = parse_check, requires = "advertise")]
    check: Vec<Check>,
    /// Time between two checks; 100ms to 1d
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = check_time, requires = "check")]
    check_interval: Duration,
    /// Time after which a check without a response fails; 100ms to 1d
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = check_time, requires = "check")]
    check_timeout: Duration,
}

/// A value of `--check`.
#[derive(Clone, Debug)]
struct Check {
    name: String,
    /// Needed only if the service has several instances.
    port: Option<u16>,
    probe: Probe,
}

impl Check {
    fn is_for(&self, instance: &Service) -> bool {
        self.name == instance.name && self.port.is_none_or(|port| port == instance.port)
    }
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|port| *port > 0).ok_or("must have a port from 1 to 65535")
}

fn parse_service(text: &str) -> Result<Service, &'static str> {
    let (name, rest) = text.split_once(':').ok_or("must be like billing:8443 or billing:8443,v2")?;
    let mut parts = rest.split(',');
    let port = parse_port(parts.next().unwrap_or_default())?;
    Ok(parts.fold(Service::new(name).port(port), Service::tag))
}

fn parse_check(text: &str) -> Result<Check, String> {
    let parts = text.split_once('=').filter(|(instance, _)| !instance.contains('/'));
    let (instance, url) = parts.ok_or("must be like billing=http://127.0.0.1:8443/health")?;
    let (name, port) = match instance.split_once(':') {
        Some((name, port)) => (name, Some(parse_port(port)?)),
        None => (instance, None),
    };
    Ok(Check { name: name.into(), port, probe: Probe::parse(url)? })
}

fn check_time(text: &str) -> Result<Duration, String> {
    let time = duration(text)?;
    if (MIN_CHECK_TIME..=MAX_CHECK_TIME).contains(&time) { Ok(time) } else { Err("must be from 100ms to 1d".into()) }
}

impl Instances {
    pub(super) fn is_empty(&self) -> bool {
        self.advertise.is_empty()
    }

    /// Declares the instances; those with a check as not ready. Errors: an instance is invalid, or a check is not for exactly one.
    pub(super) fn declare(&self, engine: &EngineRunner) -> Result<(), Failure> {
        service::check(&self.advertise)?;
        for check @ Check { name, port, .. } in &self.check {
            let named = port.map_or_else(|| name.clone(), |port| format!("{name}:{port}"));
            let problem = match self.advertise.iter().filter(|instance| check.is_for(instance)).count() {
                0 => "which no --advertise names".into(),
                1 => continue,
                _ => format!("which has several instances: write {name}:PORT=URL"),
            };
            return Err(Failure::usage(format!("--check is for {named}, {problem}")));
        }
        for instance in &self.advertise {
            engine.add_instance(instance.clone().ready(self.probes_of(instance).is_empty()))?;
        }
        Ok(())
    }

    /// Runs the checks. They go on while the store is away, and the engine writes their last results when it is back.
    pub(super) async fn monitor(&self, engine: &EngineRunner, out: &Output) -> Result<!, Failure> {
        let checked = self.advertise.iter().filter(|instance| !self.probes_of(instance).is_empty());
        try_join_all(checked.map(|instance| self.monitor_instance(instance, engine, out))).await?;
        pending().await
    }

    /// Keeps an instance ready while all of its checks pass, and logs each change of the result.
    async fn monitor_instance(&self, instance: &Service, engine: &EngineRunner, out: &Output) -> Result<!, Failure> {
        let Service { name, port, .. } = instance;
        let probes = self.probes_of(instance);
        let mut ticks = interval(self.check_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut previous = None;
        loop {
            ticks.tick().await;
            let results = join_all(probes.iter().map(|probe| probe.run(self.check_timeout))).await;
            let failure =
                probes.iter().zip(results).find_map(|(probe, result)| Some(format!("{probe}: {}", result.err()?)));
            if previous.as_ref() == Some(&failure) {
                continue;
            }
            engine.add_instance(instance.clone().ready(failure.is_none()))?;
            match &failure {
                Some(reason) => out.note(&format!("{name}:{port} is not ready: {reason}")),
                None => out.note(&format!("{name}:{port} is ready")),
            }
            previous = Some(failure);
        }
    }

    fn probes_of(&self, instance: &Service) -> Vec<&Probe> {
        self.check.iter().filter(|check| check.is_for(instance)).map(|check| &check.probe).collect()
    }
}
