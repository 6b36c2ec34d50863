//! Histories exported for other checkers, and the explanation of a stale read.

use meshstore_check::{
    export,
    history::{
        Operation, Outcome, Recorder, append,
        linearizable::{self, Action, Call, Reply},
    },
};
use serde_json::{Value, json};

/// Calls of one process, one after the other.
fn sequential<C: Clone, R: Clone>(calls: impl IntoIterator<Item = (C, Outcome<R>)>) -> Vec<Operation<C, R>> {
    let recorder = Recorder::default();
    for (call, outcome) in calls {
        recorder.complete(recorder.invoke(3, call, 5), outcome, 6);
    }
    recorder.history()
}

fn on_key(action: Action) -> Call {
    Call { key: 4, action }
}

#[test]
fn registers_are_written_for_knossos_and_porcupine() {
    let history = sequential([
        (on_key(Action::Write(Some(1))), Outcome::Unknown),
        (on_key(Action::Swap { from: Some(7), to: Some(2) }), Outcome::Ok(Reply::Swapped(false))),
        (on_key(Action::Read), Outcome::Ok(Reply::Read(None))),
        (on_key(Action::Write(None)), Outcome::Failed),
    ]);
    let knossos = export::knossos("register", &history).remove(0);
    assert_eq!(knossos.path, "knossos/register-4.edn");
    assert_eq!(
        knossos.text,
        "[
{:index 0, :time 0, :process 0, :type :invoke, :f :write, :value 0}
{:index 1, :time 1, :process 0, :type :ok, :f :write, :value 0}
{:index 2, :time 5, :process 3, :type :invoke, :f :write, :value 1}
{:index 3, :time 6, :process 3, :type :info, :f :write, :value 1}
{:index 4, :time 5, :process 1003, :type :invoke, :f :cas, :value [7 2]}
{:index 5, :time 6, :process 1003, :type :fail, :f :cas, :value [7 2]}
{:index 6, :time 5, :process 1003, :type :invoke, :f :read, :value nil}
{:index 7, :time 6, :process 1003, :type :ok, :f :read, :value 0}
{:index 8, :time 5, :process 1003, :type :invoke, :f :write, :value 0}
{:index 9, :time 6, :process 1003, :type :fail, :f :write, :value 0}
]
"
    );
    assert_eq!(
        serde_json::from_str::<Value>(&export::porcupine("register", &history).text).unwrap(),
        json!([[
            { "ClientId": 3, "Input": { "f": "write", "to": 1 }, "Call": 1, "Output": null, "Return": 9 },
            { "ClientId": 3, "Input": { "f": "cas", "from": 7, "to": 2 }, "Call": 3, "Output": false, "Return": 4 },
            { "ClientId": 3, "Input": { "f": "read" }, "Call": 5, "Output": 0, "Return": 6 },
        ]])
    );
}

#[test]
fn transactions_are_written_for_elle() {
    let call = vec![append::Action::Append { key: 1, element: 9 }, append::Action::Read { key: 1 }];
    assert_eq!(
        export::elle("append", &sequential([(call, Outcome::Ok(vec![None, Some(vec![8, 9])]))])).text,
        "[
{:index 0, :time 5, :process 3, :type :invoke, :f :txn, :value [[:append 1 9] [:r 1 nil]]}
{:index 1, :time 6, :process 3, :type :ok, :f :txn, :value [[:append 1 9] [:r 1 [8 9]]]}
]
"
    );
}

#[test]
fn a_stale_read_is_reported_with_the_two_writes_that_it_contradicts() {
    let writes = (1..=20).map(|value| (on_key(Action::Write(Some(value))), Outcome::Ok(Reply::Written)));
    let verdict =
        linearizable::check(&sequential(writes.chain([(on_key(Action::Read), Outcome::Ok(Reply::Read(Some(7))))])));
    let lines: Vec<_> = verdict.why().unwrap().lines().skip(1).map(|line| line.split_once(": ").unwrap().1).collect();
    assert_eq!(lines, ["write 7 -> done", "write 8 -> done", "read -> 7"]);
}
