//! Loads tables that are declared in TypeScript. Node.js runs the modules, and the `meshstore` npm package installed in
//! their project translates the tables into schemas.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
};

use meshstore_api::model::{
    document::{Declaration, IndexSpec},
    query::SortField,
};
use meshstore_client::Broker;
use serde::Deserialize;

use crate::failure::Failure;

/// The loader script. Its arguments are the file to write its [`ScriptOutput`] to, and the module paths. It writes to a
/// file and exits explicitly, because the modules may print to standard output and leave timers or connections open.
const SCRIPT: &str = r"
const [answerFile, ...paths] = process.argv.slice(1);
function answer(content) {
  require('node:fs').writeFileSync(answerFile, JSON.stringify(content));
  process.exit();
}
let describer;
try {
  describer = require.resolve('meshstore/data/describe', { paths });
} catch {
  answer({ error: 'the npm package meshstore is not installed for them, or is too old' });
}
require(describer).describeTables(paths).then(
  (tables) => answer({ tables }),
  (error) => answer({ error: String(error?.message ?? error) }),
);
";

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum ScriptOutput {
    Tables(Vec<Table>),
    Error(String),
}

/// `TableDeclaration` of the npm package.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    name: String,
    schema: String,
    indexes: Vec<Index>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Index {
    name: String,
    fields: Vec<IndexField>,
    unique: bool,
    #[serde(default)]
    filter: String,
}

#[derive(Deserialize)]
struct IndexField {
    field: String,
    order: String,
}

impl From<Index> for IndexSpec {
    fn from(Index { name, fields, unique, filter }: Index) -> Self {
        let sort_field = |IndexField { field, order }| SortField { field, descending: order == "desc" };
        Self { name, fields: fields.into_iter().map(sort_field).collect(), unique, filter, text: None }
    }
}

/// Creates the collections of the tables that these modules export.
pub(super) async fn declare(broker: &Broker, paths: &[PathBuf]) -> Result<(), Failure> {
    let tables = load(paths).await?;
    let refused = |name: &str, error| Failure::usage(format!("table {name}: {error}"));
    // A schema can only refer to collections that exist.
    for Table { name, .. } in &tables {
        broker.collection(name.as_str()).declare(Declaration::default()).await.map_err(|error| refused(name, error))?;
    }
    for Table { name, schema, indexes } in tables {
        let indexes = indexes.into_iter().map(IndexSpec::from).collect();
        let declaration = Declaration { schema: Some(schema), indexes: Some(indexes), ..Declaration::default() };
        broker.collection(name.as_str()).declare(declaration).await.map_err(|error| refused(&name, error))?;
    }
    Ok(())
}

async fn load(paths: &[PathBuf]) -> Result<Vec<Table>, Failure> {
    let paths = paths.iter().map(|path| absolute(path)).collect::<Result<Vec<_>, _>>()?;
    let output_file = tempfile::NamedTempFile::new()?;
    let status = tokio::process::Command::new("node")
        .args(["--input-type=commonjs", "--eval", SCRIPT, "--"])
        .arg(output_file.path())
        .args(paths)
        .stdin(Stdio::null())
        .stdout(std::io::stderr())
        .kill_on_drop(true)
        .status()
        .await
        .map_err(|error| Failure::Failed(format!("--tables needs Node.js 26 or later: cannot run node: {error}")))?;
    let script_output = std::fs::read(output_file.path())?;
    let reason = match serde_json::from_slice(&script_output) {
        Ok(ScriptOutput::Tables(tables)) => return Ok(tables),
        Ok(ScriptOutput::Error(message)) => message,
        Err(_) if script_output.is_empty() => format!("node ended before it had loaded them ({status})"),
        Err(error) => format!("the npm package meshstore is newer than this command: {error}"),
    };
    Err(Failure::usage(format!("cannot load the tables: {reason}")))
}

fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    let display_path = path.to_string_lossy();
    path.canonicalize().map_err(|error| Failure::usage(format!("--tables: cannot read {display_path}: {error}")))
}
