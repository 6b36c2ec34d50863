//! PostgreSQL: a primary and two standbys. A commit waits until one standby has synced it, so that it is on two of three disks,
//! like a write to the other systems.

use std::{fs, mem, os::unix::fs::PermissionsExt, path::Path, process::Command, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use async_trait::async_trait;
use bytes::Bytes;
use tokio_postgres::{NoTls, Statement};

use super::{Client, Consumer, Events, Producer, Worker, found, handle, invoice};
use crate::{
    load::{FOUND, Generator, Op, document, group, parts, value},
    processes::{Nodes, free_port},
};

/// Number of connections, which the clients share.
const CONNECTIONS: usize = 100;
const MESSAGES: &str = "
    CREATE TABLE messages (id text PRIMARY KEY, sender text NOT NULL, receiver text NOT NULL, content bytea NOT NULL, time bigint NOT NULL);
    CREATE INDEX ON messages (time, id);
    CREATE INDEX ON messages (sender, time, id);
    CREATE INDEX ON messages (receiver, time, id);
    CREATE INDEX ON messages (sender, receiver, time, id)";
const DOCUMENTS: &str = "
    CREATE TABLE documents (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), document jsonb NOT NULL);
    CREATE UNIQUE INDEX ON documents (((document->>'number')::bigint));
    CREATE INDEX ON documents ((document->>'group'), ((document->>'n')::bigint))";
const UNINDEXED: &str =
    "CREATE TABLE unindexed (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), document jsonb NOT NULL)";
const SCAN: &str = "SELECT id::text, document::text FROM unindexed WHERE (document->>'n')::bigint = $1";
const INSERT: &str = "INSERT INTO documents (document) VALUES (($1::text)::jsonb)";
const FIND: &str = "
    SELECT document::text FROM documents WHERE document->>'group' = $1 AND (document->>'n')::bigint < $2
    ORDER BY (document->>'n')::bigint DESC LIMIT 10";
const STORE: &str = "
    INSERT INTO messages (id, sender, receiver, content, time) VALUES ($1, $2, $3, $4, $5)
    ON CONFLICT (id) DO UPDATE SET sender = $2, receiver = $3, content = $4, time = $5";

const QUEUE: &str = "CREATE TABLE queue (id bigserial PRIMARY KEY, content bytea NOT NULL)";
/// The extra features of a mailbox: sender, receiver and time columns, and the indexes for listing messages.
const QUEUE_LISTS: &str = "
    ALTER TABLE queue ADD sender text NOT NULL DEFAULT 'producer', ADD receiver text NOT NULL DEFAULT 'workers',
        ADD time timestamptz NOT NULL DEFAULT now();
    CREATE INDEX ON queue (time, id);
    CREATE INDEX ON queue (sender, time, id);
    CREATE INDEX ON queue (receiver, time, id);
    CREATE INDEX ON queue (sender, receiver, time, id)";
const SEND: &str = "INSERT INTO queue (content) VALUES ($1)";
/// The row locks are the claims, and the commit is the acknowledgement. So a message costs two commits, and not three.
const RECEIVE: &str = "
    DELETE FROM queue WHERE id = ANY (ARRAY(SELECT id FROM queue ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED)) RETURNING content";
const INVOICES: &str = "CREATE TABLE invoices (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), document jsonb NOT NULL)";
const INSERT_INVOICE: &str = "INSERT INTO invoices (document) VALUES (($1::text)::jsonb)";
/// How long a consumer pauses when it finds the queue empty.
const POLL: Duration = Duration::from_millis(1);

pub struct Postgres {
    config: String,
    clients: Vec<Session>,
}

/// Builds a command for a PostgreSQL program. PostgreSQL refuses to run as root, so root runs it as the user
/// `postgres`.
fn command(bin: &Path, name: &str) -> Command {
    if !rustix::process::geteuid().is_root() {
        return Command::new(bin.join(name));
    }
    let mut command = Command::new("setpriv");
    command.args(["--reuid=postgres", "--regid=postgres", "--init-groups", "--"]).arg(bin.join(name));
    command
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

pub async fn start(bin: &Path, home: &Path) -> Result<(Nodes, Postgres)> {
    let mut nodes = Nodes::new(home);
    fs::set_permissions(home, fs::Permissions::from_mode(0o755))?;
    let data = home.join("postgres");
    fs::create_dir(&data)?;
    if rustix::process::geteuid().is_root() {
        run(Command::new("chown").arg("postgres:").arg(&data))?;
    }
    let port = free_port()?;
    let primary = data.join("primary");
    run(command(bin, "initdb").args(["--auth=trust", "--username=postgres", "-D"]).arg(&primary))?;
    let mut serving = serve(bin, &primary, port);
    serving.args(["-c", "synchronous_standby_names=ANY 1 (s1, s2)"]);
    nodes.spawn("primary", serving)?;
    let config = format!("host=127.0.0.1 port={port} user=postgres");
    nodes.ready(|| async { tokio_postgres::connect(&config, NoTls).await.is_ok() }).await?;
    for name in ["s1", "s2"] {
        let standby = data.join(name);
        let source = format!("host=127.0.0.1 port={port} user=postgres application_name={name}");
        run(command(bin, "pg_basebackup")
            .args(["--write-recovery-conf", "--checkpoint=fast", "-d", &source, "-D"])
            .arg(&standby))?;
        nodes.spawn(name, serve(bin, &standby, free_port()?))?;
    }
    let (client, connection) = tokio_postgres::connect(&config, NoTls).await?;
    tokio::spawn(connection);
    let streaming = || async {
        let rows = client.query_one("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", &[]).await;
        rows.is_ok_and(|row| row.get::<_, i64>(0) == 2)
    };
    nodes.ready(streaming).await?;
    client.batch_execute(MESSAGES).await?;
    client.batch_execute(DOCUMENTS).await?;
    client.batch_execute(UNINDEXED).await?;
    client.batch_execute(QUEUE).await?;
    client.batch_execute(INVOICES).await?;
    let mut postgres = Postgres { config: config.clone(), clients: Vec::new() };
    for _ in 0..CONNECTIONS {
        let (client, connection) = tokio_postgres::connect(&config, NoTls).await?;
        tokio::spawn(connection);
        let [store, insert, find] =
            [client.prepare(STORE).await?, client.prepare(INSERT).await?, client.prepare(FIND).await?];
        let scan = client.prepare(SCAN).await?;
        let send = client.prepare(SEND).await?;
        postgres.clients.push(Session { client: client.into(), store, insert, find, scan, send });
    }
    Ok((nodes, postgres))
}

fn serve(bin: &Path, data: &Path, port: u16) -> Command {
    let mut command = command(bin, "postgres");
    command.arg("-D").arg(data).args(["-p", &port.to_string(), "-c", "listen_addresses=127.0.0.1"]);
    command.args(["-c", "unix_socket_directories=", "-c", "max_connections=200", "-c", "shared_buffers=512MB"]);
    command.args(["-c", "max_wal_size=4GB", "-c", "synchronous_commit=on"]);
    command
}

impl Postgres {
    /// Number of syncs of the primary's log. The standbys' syncs are not included, since PostgreSQL does not count
    /// them.
    pub async fn syncs(&self) -> Result<u64> {
        let session = self.clients.first().context("no connection")?;
        let row = session.client.query_one("SELECT wal_sync FROM pg_stat_wal", &[]).await?;
        Ok(row.get::<_, i64>(0).try_into()?)
    }

    pub async fn client(&self, number: u32) -> Result<Session> {
        self.clients.get(number as usize % CONNECTIONS).cloned().context("no connection")
    }

    /// Gives the queue the columns and indexes that a mailbox has.
    pub async fn index_queue(&self) -> Result<()> {
        Ok(self.client(0).await?.client.batch_execute(QUEUE_LISTS).await?)
    }

    /// A consumer has a connection of its own, since it keeps a transaction open.
    pub async fn consumer(&self, batch: u32) -> Result<QueueConsumer> {
        let (client, connection) = tokio_postgres::connect(&self.config, NoTls).await?;
        tokio::spawn(connection);
        // A queue table's statistics say that it is empty, so the planner would scan all its dead rows.
        client.batch_execute("SET enable_seqscan = off").await?;
        let receive = client.prepare(RECEIVE).await?;
        Ok(QueueConsumer { client, receive, batch: batch.into(), held: 0 })
    }

    pub async fn billing_worker(&self) -> Result<BillingWorker> {
        let consumer = self.consumer(1).await?;
        let insert = consumer.client.prepare(INSERT_INVOICE).await?;
        Ok(BillingWorker { consumer, insert })
    }

    pub async fn fill_queue(&self, count: u64, value_bytes: usize) -> Result<()> {
        let client = self.client(0).await?.client;
        for numbers in parts(count, value_bytes) {
            let contents: Vec<Vec<u8>> = numbers.map(|number| value(number, value_bytes).into()).collect();
            client.execute("INSERT INTO queue (content) SELECT unnest($1::bytea[])", &[&contents]).await?;
        }
        // Otherwise autovacuum would do it during a measurement.
        Ok(client.batch_execute("VACUUM ANALYZE queue").await?)
    }

    /// Inserts documents into a table.
    pub async fn fill(&self, table: &str, count: u64, text: usize) -> Result<()> {
        let session = self.client(0).await?;
        for numbers in parts(count, text) {
            let texts: Vec<String> = numbers.map(|number| document(number, &group(number), text).to_string()).collect();
            let insert = format!("INSERT INTO {table} (document) SELECT text::jsonb FROM unnest($1::text[]) AS text");
            session.client.execute(&insert, &[&texts]).await?;
        }
        // Otherwise autovacuum would do it during a measurement.
        session.client.batch_execute(&format!("VACUUM ANALYZE {table}")).await?;
        Ok(())
    }
}

/// A connection with its prepared statements.
#[derive(Clone)]
pub struct Session {
    client: Arc<tokio_postgres::Client>,
    store: Statement,
    insert: Statement,
    find: Statement,
    scan: Statement,
    send: Statement,
}

#[async_trait]
impl Client for Session {
    async fn call(&self, op: Op, generator: &mut Generator) -> Result<()> {
        match op {
            Op::Message => {
                let from = format!("node-{}", generator.client % 100);
                let to = format!("node-{}", generator.calls % 100);
                let content: &[u8] = &generator.value();
                let time = generator.calls as i64;
                self.client.execute(&self.store, &[&generator.new_key(), &from, &to, &content, &time]).await?;
            }
            Op::Insert => {
                let new = document(generator.new_number(), "new", generator.value_bytes).to_string();
                self.client.execute(&self.insert, &[&new]).await?;
            }
            Op::Find => {
                let (group, bound) = generator.place();
                found(self.client.query(&self.find, &[&group, &(bound as i64)]).await?.len(), FOUND)?;
            }
            Op::Scan => {
                let (n, wanted) = generator.field_value();
                found(self.client.query(&self.scan, &[&(n as i64)]).await?.len(), wanted)?;
            }
            _ => bail!("not a call of PostgreSQL"),
        }
        Ok(())
    }

    async fn watch(&self) -> Result<Box<dyn Events>> {
        bail!("PostgreSQL has no watch")
    }
}

#[async_trait]
impl Producer for Session {
    async fn send(&self, content: Bytes) -> Result<()> {
        self.client.execute(&self.send, &[&content.as_ref()]).await?;
        Ok(())
    }
}

/// Prefetches by locking a batch, which a single commit acknowledges.
pub struct QueueConsumer {
    client: tokio_postgres::Client,
    receive: Statement,
    batch: i64,
    /// The size of the batch that is handled and not yet acknowledged.
    held: usize,
}

impl QueueConsumer {
    /// Waits for messages, and leaves the transaction that deletes them open.
    async fn lock(&self) -> Result<Vec<Bytes>> {
        loop {
            let parameters: [&(dyn tokio_postgres::types::ToSql + Sync); 1] = [&self.batch];
            // Pipelines `BEGIN` and the query.
            let ((), rows) = tokio::try_join!(biased; self.client.batch_execute("BEGIN"), self.client.query(&self.receive, &parameters))?;
            if !rows.is_empty() {
                return Ok(rows.iter().map(|row| row.get::<_, Vec<u8>>(0).into()).collect());
            }
            self.client.batch_execute("ROLLBACK").await?;
            tokio::time::sleep(POLL).await;
        }
    }

    async fn commit(&self) -> Result<()> {
        Ok(self.client.batch_execute("COMMIT").await?)
    }
}

#[async_trait]
impl Consumer for QueueConsumer {
    async fn receive(&mut self) -> Result<()> {
        self.lock().await.map(drop)
    }

    async fn ack(&mut self) -> Result<()> {
        self.commit().await
    }
}

#[async_trait]
impl Worker for QueueConsumer {
    async fn work(&mut self) -> Result<usize> {
        // The commit is pipelined with the query for the next batch.
        let batch =
            if self.held == 0 { self.lock().await? } else { tokio::try_join!(biased; self.commit(), self.lock())?.1 };
        batch.iter().for_each(handle);
        Ok(mem::replace(&mut self.held, batch.len()))
    }
}

/// Commits one transaction for each message, in two round trips.
pub struct BillingWorker {
    consumer: QueueConsumer,
    insert: Statement,
}

#[async_trait]
impl Worker for BillingWorker {
    async fn work(&mut self) -> Result<usize> {
        let order = self.consumer.lock().await?.pop().context("no message")?;
        let document = invoice(&order).to_string();
        let insert = async { Ok(self.consumer.client.execute(&self.insert, &[&document]).await?) };
        tokio::try_join!(biased; insert, self.consumer.commit())?;
        Ok(1)
    }
}
