//! The Rust engine of the scenario suite: `scenario_engine ENDPOINTS MESH NODE [CACHE]`. The programs in Go and Python do the same.
//!
//! It reads one command per line from standard input, and stops at end of input. It prints a line for each event. The variable
//! `SCENARIO_OUTBOX` names a directory for an outbox of 1 MiB.

use std::{env, io, thread, time::Duration};

use meshstore::{
    Client, Error, Result,
    client::{
        Delivery,
        mailbox::Recipient,
        presence::Link,
        run::{EngineOptions, EngineRunner, HandlerError, RefusedMail, RunOptions, RunStatus, Service},
    },
};
use tokio::{runtime::Handle, time::sleep};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), HandlerError> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [endpoints, mesh, node, cache @ ..] = arguments.as_slice() else { return Err("too few arguments".into()) };
    let options = RunOptions::default()
        .concurrency(2)
        .max_attempts(3)
        .retry_delay(Duration::from_millis(100))
        .handler_timeout(Duration::from_secs(8))
        .shutdown_timeout(Duration::from_secs(3))
        .on_undeliverable(|notice| println!("undeliverable {} {}", notice.destination, notice.reason));
    let options = cache.iter().fold(EngineOptions::from(options), EngineOptions::cache);
    let options = env::var_os("SCENARIO_OUTBOX").into_iter().fold(options, EngineOptions::outbox);
    let options = options.outbox_limit(1 << 20).on_refused(print_refusal).on_restored(|| println!("restored"));
    let runner = Client::builder()
        .endpoints(endpoints.split(','))
        .connect_lazy()?
        .engine(mesh, node)
        .ttl(Duration::from_secs(4))
        .claim_time(Duration::from_secs(2))
        .runner(options);
    let engine = match runner {
        Ok(engine) => engine,
        Err(error) => {
            println!("failed {}", describe(&error));
            return Ok(());
        }
    };
    tokio::spawn(print_status(engine.clone()));
    let runtime = Handle::current();
    let commanded = engine.clone();
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            match runtime.block_on(execute(&commanded, &line)) {
                Ok(result) => println!("ok {result}"),
                Err(error) => println!("error {}", describe(&error)),
            }
        }
        commanded.stop();
    });
    match engine.run(handle).await {
        Ok(reason) => println!("ended {reason}"),
        Err(error) => println!("failed {}", describe(&error)),
    }
    Ok(())
}

async fn print_status(engine: EngineRunner) {
    let mut status = engine.watch_status();
    while status.changed().await.is_ok() {
        match *status.borrow_and_update() {
            RunStatus::Connected => println!("status connected"),
            RunStatus::Degraded { .. } => println!("status degraded"),
            _ => {}
        }
    }
}

fn print_refusal(RefusedMail { mail, reason, .. }: RefusedMail) {
    let content = mail.map(|mail| mail.message.content).unwrap_or_default();
    println!("refused {} {reason}", String::from_utf8_lossy(&content));
}

/// The content of a message is `fail:TEXT`, `sleep:MILLISECONDS`, `echo:TEXT`, or anything else.
async fn handle(delivery: Delivery) -> Result<(), HandlerError> {
    let content = String::from_utf8(delivery.content().await?.into())?;
    let service = delivery.service().unwrap_or("-");
    println!("got {content} attempt={} hops={} service={service}", delivery.delivery_count(), delivery.envelope().hops);
    match content.split_once(':') {
        Some(("fail", reason)) => return Err(reason.into()),
        Some(("sleep", time)) => sleep(milliseconds(time)).await,
        Some(("echo", text)) => drop(delivery.reply(text.to_owned()).await?),
        _ => {}
    }
    println!("done {content}");
    Ok(())
}

/// A recipient is a node, or `@` and a service.
async fn execute(engine: &EngineRunner, line: &str) -> Result<String> {
    let recipient = |name: &str| name.strip_prefix('@').map_or_else(|| name.into(), Recipient::service);
    match *line.split(' ').collect::<Vec<_>>() {
        ["ready"] => engine.ready().await?,
        ["advertise", name, readiness] => {
            engine.advertise(Service::new(name).port(8443).tag("v2").ready(readiness == "ready"))?
        }
        ["add-instance", name, port, tag, readiness] => {
            let port = port.parse().unwrap_or_default();
            engine.add_instance(Service::new(name).port(port).tag(tag).ready(readiness == "ready"))?
        }
        ["withdraw", name] => engine.withdraw(name),
        ["link", peer, state] => engine.report_link(peer, if state == "up" { Link::up() } else { Link::down() })?,
        ["state", text] => engine.set_state(text)?,
        ["subscribe", subject] => engine.subscribe(subject),
        ["unsubscribe", subject] => engine.unsubscribe(subject),
        ["send", to, content] => drop(engine.send(recipient(to), content.to_owned()).await?),
        ["route", to, content, ttl] => drop(engine.route(to, content.to_owned(), Some(milliseconds(ttl))).await?),
        ["publish", subject, content] => drop(engine.publish(subject, content.to_owned()).await?),
        ["outbox"] => return Ok(engine.outbox_status().map(|status| status.messages.to_string()).unwrap_or_default()),
        ["request", to, content, timeout] => {
            let reply = engine.request(recipient(to), content.to_owned(), milliseconds(timeout)).await?;
            return Ok(format!("{} {}", reply.from, String::from_utf8_lossy(&reply.content)));
        }
        ["resolve", name] => {
            let instances = engine.resolve(name).await?.instances;
            let each = instances.iter().map(|at| format!("{}={}:{}/{}", at.node, at.host, at.port, at.tags.join(",")));
            return Ok(each.collect::<Vec<_>>().join(" "));
        }
        ["hop", to] => return Ok(engine.paths().await?.next_hop(to).unwrap_or_default()),
        ["age"] => return Ok(engine.graph_age().map(|age| age.as_millis().to_string()).unwrap_or_default()),
        _ => return Err(Error::invalid("command", line, "is unknown")),
    }
    Ok(String::new())
}

fn milliseconds(text: &str) -> Duration {
    Duration::from_millis(text.parse().unwrap_or_default())
}

fn describe(error: &Error) -> String {
    let class = match error {
        Error::InvalidArgument { .. } => "invalid",
        Error::NotFound { .. } => "not-found",
        Error::Refused(_) => "refused",
        Error::DeadlineExceeded { .. } => "timeout",
        Error::ResourceExhausted { .. } => "full",
        _ => "other",
    };
    format!("{class} {error}")
}
