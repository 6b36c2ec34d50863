//! The Node.js process that makes the calls.

use std::{
    collections::HashMap,
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    thread,
};

use meshstore::Result;
use serde_json::{Value as Json, json};
use tokio::sync::oneshot;

/// An open store of the package. Calls run side by side, and are matched with their answers by a number.
pub(super) struct Package {
    pub(super) properties: Json,
    /// With the number of the last call.
    process: Mutex<(Child, u64)>,
    waiting: Arc<Mutex<HashMap<u64, oneshot::Sender<Json>>>>,
}

impl Package {
    pub(super) fn start(folder: &Path, entry: &str, options: &Json) -> Self {
        let mut command = Command::new("node");
        command.arg(folder.join("tests/contract/child.js")).args([entry, &options.to_string()]);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut answers = lines.map(|line| line.unwrap().parse::<Json>().unwrap());
        let properties = answers.next().expect("the package cannot open its store");
        let package = Self { properties, process: Mutex::new((process, 0)), waiting: Arc::default() };
        let waiting = Arc::clone(&package.waiting);
        thread::spawn(move || {
            for answer in answers {
                // A case that has failed no longer waits.
                let _ = waiting.lock().unwrap().remove(&answer["id"].as_u64().unwrap()).unwrap().send(answer);
            }
            waiting.lock().unwrap().clear();
        });
        package
    }

    pub(super) async fn call(&self, on: Json, method: &str, parameters: Json) -> Result<Json> {
        let sent = self.send(json!({ "on": on, "method": method, "parameters": parameters }));
        let mut answer = sent.await.expect("Node.js has ended");
        answer.get("error").map(super::wire::error).map_or_else(|| Ok(answer["result"].take()), Err)
    }

    fn send(&self, mut call: Json) -> oneshot::Receiver<Json> {
        let (answered, answer) = oneshot::channel();
        let (process, id) = &mut *self.process.lock().unwrap();
        *id += 1;
        call["id"] = json!(id);
        self.waiting.lock().unwrap().insert(*id, answered);
        process.stdin.as_mut().unwrap().write_all(format!("{call}\n").as_bytes()).unwrap();
        answer
    }
}

impl Drop for Package {
    fn drop(&mut self) {
        // This closes the input of the process, which then closes its store and ends.
        let _ = self.process.get_mut().map(|(process, _)| process.wait());
    }
}
