//! Tests of the data contract registry: one set of cases, run on an in-memory store, an embedded node, and every kind of cluster.

use std::{future::Future, pin::Pin};

use meshstore::{
    Error,
    backends::{Embedded, Memory},
    registry::{
        ApprovalFilter, ApprovalStatus, Bump, Calls, ChangeKind, Command, Comment, CommentFilter, Compatibility,
        Contract, ContractAction, ContractFilter, ContractStatus, Defaults, Issue, IssueFilter, IssueStatus, Part,
        Push, PushMode, Pushed, Question, Registry, Repository, Resolution, Run, RunFilter, RunStatus, SchemaFilter,
        Settings, Severity, StorageBackend, ValidationFilter, ValidationRecord,
    },
};
use serde_json::{Value, json};

use super::{
    cases::unique,
    harness::{Case, block_on, with_cluster},
};

/// Declares a module `$run` with a test for each case, which the function of that name runs.
macro_rules! registry_tests {
    ($run:ident) => {
        registry_tests! {
            $run:
            a_contract_is_created_read_and_changed,
            the_same_contract_changes_nothing,
            a_diff_reports_every_difference,
            a_version_is_used_once_and_grows,
            breaking_changes_are_refused_and_listed,
            names_are_unique_if_so_configured,
            invalid_status_transitions_are_refused,
            a_review_is_decided_by_its_reviewers,
            the_submitter_can_withdraw_a_contract,
            the_author_of_a_contract_cannot_override_a_rejection,
            a_review_decides_only_the_version_that_was_read,
            an_approval_request_is_for_one_version,
            the_baseline_is_never_a_rejected_version,
            a_retired_contract_frees_its_name,
            contracts_follow_the_defaults_of_the_registry,
            contracts_of_all_versions_round_trip,
            a_contract_moves_from_the_older_layout_to_the_newer,
            a_deprecated_contract_names_its_replacement,
            a_contract_is_rolled_back_to_an_earlier_version,
            sections_change_without_a_version,
            contracts_are_listed_with_their_total,
            contracts_are_found_by_words_in_their_fields,
            the_catalog_follows_the_contracts,
            the_large_example_is_imported_completely,
            validations_are_stored_and_counted,
            runs_progress_and_finish,
            issues_are_closed_with_a_resolution,
            comments_are_oldest_first_and_reactions_count_once,
            approvals_need_all_and_one_rejection_decides,
            missing_records_are_reported,
            invalid_input_is_reported_and_changes_nothing,
        }
    };
    ($run:ident: $($case:ident,)+) => {
        mod $run {
            $(
                #[test]
                fn $case() {
                    super::$run(|backend| Box::pin(super::$case(&backend.registry)));
                }
            )+

            #[test]
            fn numbers_keep_all_their_digits() {
                super::$run(|backend| Box::pin(super::numbers_keep_all_their_digits(&*backend.calls)));
            }
        }
    };
}

registry_tests!(in_memory);
registry_tests!(embedded);
registry_tests!(on_cluster);

/// A registry, and the untyped calls below it.
struct Backend {
    registry: Registry,
    calls: Box<dyn Calls>,
}

impl Backend {
    fn new(calls: impl Calls + Clone) -> Self {
        Self { registry: Registry::new(calls.clone()), calls: Box::new(calls) }
    }
}

fn in_memory(case: Case<Backend>) {
    block_on(async { case(&Backend::new(Memory::new().unwrap())).await });
}

fn embedded(case: Case<Backend>) {
    block_on(async {
        let directory = tempfile::tempdir().unwrap();
        let node = Embedded::open(directory.path()).await.unwrap();
        case(&Backend::new(node.clone())).await;
        node.close().await.unwrap();
    });
}

fn on_cluster(case: Case<Backend>) {
    block_on(with_cluster(async |client| case(&Backend::new(client)).await));
}

/// A data contract with one table that has these fields.
fn contract(id: &str, version: &str, fields: Value) -> Value {
    json!({
        "apiVersion": "v3.1.0", "kind": "DataContract", "id": id, "name": format!("{id} name"), "version": version,
        "status": "draft", "team": {"name": format!("{id} team"), "members": [{"username": "grace"}]},
        "description": {"purpose": "to test"},
        "schema": [{"name": "orders", "physicalName": "ORD", "properties": fields}],
    })
}

fn field(name: &str, kind: &str) -> Value {
    json!({"name": name, "logicalType": kind})
}

fn number() -> Value {
    json!({"name": "number", "logicalType": "integer", "primaryKey": true, "required": true})
}

async fn created(registry: &Registry, test: &str) -> String {
    let id = unique(test);
    registry.contracts().create(&contract(&id, "1.0.0", json!([number()])).to_string()).await.unwrap();
    id
}

/// Returns the error of a call that must fail.
fn refused<'f, T: std::fmt::Debug>(
    call: impl Future<Output = meshstore::Result<T>> + Send + 'f,
) -> Pin<Box<dyn Future<Output = Error> + Send + 'f>> {
    Box::pin(async { call.await.unwrap_err() })
}

async fn a_contract_is_created_read_and_changed(registry: &Registry) {
    let registry = registry.clone().acting_as("ada");
    let id = unique("contract");
    let contracts = registry.contracts();
    assert!(!contracts.exists(&id).await.unwrap());
    let first = contract(&id, "1.0.0", json!([number()]));
    let created = contracts.create(&first.to_string()).await.unwrap();
    assert_eq!(
        (created.version.as_str(), created.status, created.created_by.as_str()),
        ("1.0.0", ContractStatus::Draft, "ada")
    );
    assert_eq!((&created.document, created.owner.as_str()), (&first, format!("{id} team").as_str()));
    assert!(matches!(refused(contracts.create(&first.to_string())).await, Error::AlreadyExists { .. }));

    let next = contract(&id, "1.0.0", json!([number(), field("total", "number")]));
    let changed = contracts.update(&next.to_string(), Bump::Minor, "totals").await.unwrap();
    assert_eq!((changed.version.as_str(), changed.created_at_ms), ("1.1.0", created.created_at_ms));
    let (versions, total) = contracts.list_versions(&id, Part::default()).await.unwrap();
    let reported: Vec<_> = versions.iter().map(|one| (one.version.as_str(), one.notes.as_str(), one.bump)).collect();
    assert_eq!((reported, total), (vec![("1.1.0", "totals", Some(Bump::Minor)), ("1.0.0", "first version", None)], 2));
    assert!(versions.iter().all(|version| version.document.is_null()));
    let earlier = contracts.get_version(&id, "1.0.0").await.unwrap().unwrap();
    assert_eq!(earlier.document, first);
    let difference = contracts.diff(&id, "1.0.0", "").await.unwrap();
    let changes: Vec<_> = difference.changes.iter().map(|one| (one.kind, one.field.as_str(), one.breaking)).collect();
    assert_eq!((changes, difference.to.as_str()), (vec![(ChangeKind::FieldAdded, "orders.total", false)], "1.1.0"));
}

async fn the_same_contract_changes_nothing(registry: &Registry) {
    let id = unique("same");
    let text = contract(&id, "1.0.0", json!([number()])).to_string();
    let first = registry.contracts().push(&text, Push::default()).await.unwrap();
    assert!(first.changed && first.before.is_empty());
    let again = registry.contracts().push(&text, Push::default()).await.unwrap();
    assert!(!again.changed && again.version == "1.0.0");
    let options = Push { dry_run: true, bump: Some(Bump::Minor), ..Push::default() };
    let next = contract(&id, "1.0.0", json!([number(), field("more", "string")])).to_string();
    let preview = registry.contracts().push(&next, options).await.unwrap();
    assert_eq!((preview.version.as_str(), preview.changes.len()), ("1.1.0", 1));
    assert_eq!(registry.contracts().get(&id).await.unwrap().unwrap().version, "1.0.0");

    // `bump` raises the version, whatever the file says; pushing the same file again changes nothing.
    let raise = || Push { bump: Some(Bump::Patch), ..Push::default() };
    for changed in [true, false, false] {
        let pushed = registry.contracts().push(&next, raise()).await.unwrap();
        assert_eq!((pushed.version.as_str(), pushed.changed), ("1.0.1", changed));
    }
    let back = || ContractAction::RollBack { version: "1.0.0".into(), reason: "wrong".into() };
    for _ in 0..2 {
        assert_eq!(registry.contracts().act(&id, back()).await.unwrap().version, "2.0.0");
    }
    // If the file has no status, the contract keeps the one in the registry.
    let mut silent = contract(&unique("same"), "1.0.0", json!([number()]));
    silent["apiVersion"] = "v3.2.0".into();
    silent.as_object_mut().unwrap().remove("status");
    let created = registry.contracts().create(&silent.to_string()).await.unwrap();
    registry.contracts().act(&created.id, ContractAction::SetStatus(ContractStatus::Active)).await.unwrap();
    assert!(!registry.contracts().push(&silent.to_string(), Push::default()).await.unwrap().changed);
}

/// The JSON text of an item, exactly as the registry returns it.
async fn json_of(calls: &dyn Calls, repository: Repository, id: &str) -> String {
    calls.ask(Question::Get { repository, id: id.into() }).await.unwrap().items.remove(0)
}

/// Compares the JSON text of responses, since a [`Value`] would round the numbers.
async fn numbers_keep_all_their_digits(calls: &dyn Calls) {
    let id = unique("digits");
    let long = "12345678901234567890.123456789";
    let longer = "12345678901234567890.999999999";
    let push = async |version: &str, maximum: &str| {
        let options = json!({"maximum": "MAXIMUM", "multipleOf": 0.5});
        let field = json!({"name": "total", "logicalType": "number", "logicalTypeOptions": options});
        let text = contract(&id, version, json!([field])).to_string();
        let contract = text.replace("\"MAXIMUM\"", maximum).replace("0.5", "0.50");
        let pushed = calls.execute("", Command::Push { contract, how: Push::default() }).await?;
        Ok::<Pushed, Error>(serde_json::from_str(&pushed).unwrap())
    };
    assert!(push("1.0.0", long).await.unwrap().changed);
    assert!(!push("1.0.0", long).await.unwrap().changed);
    assert!(matches!(push("1.0.0", longer).await, Err(Error::AlreadyExists { .. })));
    assert_eq!(push("1.1.0", longer).await.unwrap().changes[0].kind, ChangeKind::ConstraintLoosened);
    // Other actions on the contract do not change the numbers either.
    for action in [r#"{"set_metadata":{"domain":"x"}}"#, r#"{"set_status":"active"}"#] {
        let act = Command::Act { repository: Repository::Contracts, id: id.clone(), action: action.into() };
        calls.execute("", act).await.unwrap();
    }
    for (repository, id, maximum) in
        [(Repository::Contracts, id.clone(), longer), (Repository::Versions, format!("{id}@1.0.0"), long)]
    {
        let stored = json_of(calls, repository, &id).await;
        assert!(stored.contains(&format!("{{\"maximum\":{maximum},\"multipleOf\":0.50}}")), "{stored}");
    }

    let item = format!(r#"{{"contract_id":"{id}","result":{{"revenue":{long}}},"metadata":{{"rate":0.10}}}}"#);
    let run = calls.execute("", Command::Create { repository: Repository::Runs, item }).await.unwrap();
    assert!(run.contains(&format!(r#""result":{{"revenue":{long}}},"metadata":{{"rate":0.10}}"#)), "{run}");
    let run: Run = serde_json::from_str(&run).unwrap();
    let action = format!(r#"{{"set_status":{{"status":"completed","result":{longer}}}}}"#);
    calls.execute("", Command::Act { repository: Repository::Runs, id: run.id.clone(), action }).await.unwrap();
    let stored = json_of(calls, Repository::Runs, &run.id).await;
    assert!(stored.contains(&format!(r#""result":{longer},"metadata":{{"rate":0.10}}"#)), "{stored}");
}

async fn a_diff_reports_every_difference(registry: &Registry) {
    let id = unique("details");
    let contracts = registry.contracts();
    let email = |more: Value| {
        let mut email = field("email", "string");
        email.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!([number(), email])
    };
    let rule = json!({"type": "text", "description": "has an @"});
    let marked = email(json!({"classification": "PII", "quality": [rule]}));
    contracts.push(&contract(&id, "1.0.0", marked).to_string(), Push::default()).await.unwrap();
    let next = contract(&id, "1.0.1", email(json!({"description": "where to write"}))).to_string();
    let pushed = contracts.push(&next, Push::default()).await.unwrap();
    let reported: Vec<_> = pushed.details.iter().map(|one| (one.field.as_str(), &one.from, &one.to)).collect();
    let expected = [
        ("orders.email (classification)", &json!("PII"), &Value::Null),
        ("orders.email (description)", &Value::Null, &json!("where to write")),
        ("orders.email (quality)", &json!([rule]), &Value::Null),
    ];
    assert_eq!((reported, pushed.changes.len(), &pushed.sections), (expected.to_vec(), 0, &vec!["schema".to_owned()]));
    let difference = contracts.diff(&id, "1.0.0", "1.0.1").await.unwrap();
    assert_eq!((difference.details, difference.sections), (pushed.details, pushed.sections));
}

async fn a_version_is_used_once_and_grows(registry: &Registry) {
    let id = created(registry, "version").await;
    let contracts = registry.contracts();
    let next = |version: &str| contract(&id, version, json!([number(), field("more", "string")])).to_string();
    assert!(matches!(refused(contracts.push(&next("1.0.0"), Push::default())).await, Error::AlreadyExists { .. }));
    for wrong in ["0.9.0", "2", "1.1", "next"] {
        let reported = refused(contracts.push(&next(wrong), Push::default())).await;
        assert!(matches!(&reported, Error::InvalidArgument { field, .. } if field == "version"), "{wrong}: {reported}");
    }
    assert_eq!(contracts.push(&next("1.4.2"), Push::default()).await.unwrap().version, "1.4.2");
}

async fn breaking_changes_are_refused_and_listed(registry: &Registry) {
    let id = created(registry, "breaking").await;
    let contracts = registry.contracts();
    let without = |version: &str| contract(&id, version, json!([field("total", "number")])).to_string();
    let reported = refused(contracts.push(&without("1.1.0"), Push::default())).await.to_string();
    assert!(reported.contains("orders.number (field removed"), "{reported}");
    let allowed = || Push { allow_breaking: true, ..Push::default() };
    // A breaking change needs a new major version.
    assert!(matches!(refused(contracts.push(&without("1.1.0"), allowed())).await, Error::InvalidArgument { .. }));
    let bumped = Push { bump: Some(Bump::Patch), ..allowed() };
    let pushed = contracts.push(&without("1.1.0"), bumped).await.unwrap();
    assert_eq!(pushed.version, "2.0.0");
    let (versions, _) = contracts.list_versions(&id, Part::default()).await.unwrap();
    assert!(versions[0].is_breaking && !versions[1].is_breaking);

    // With forward compatibility, adding a required field is allowed, and making it optional is a breaking change.
    contracts.act(&id, ContractAction::SetCompatibility(Compatibility::Forward)).await.unwrap();
    let minor = || Push { bump: Some(Bump::Minor), ..Push::default() };
    let needed = contract(&id, "2.0.0", json!([field("total", "number"), number()])).to_string();
    assert_eq!(contracts.push(&needed, minor()).await.unwrap().version, "2.1.0");
    let optional = json!([field("total", "number"), field("number", "integer")]);
    assert!(matches!(
        refused(contracts.push(&contract(&id, "2.2.0", optional).to_string(), minor())).await,
        Error::Refused(_)
    ));
}

async fn names_are_unique_if_so_configured(registry: &Registry) {
    let one = created(registry, "name").await;
    let other = unique("name");
    let contracts = registry.contracts();
    let mut same = contract(&other, "1.0.0", json!([]));
    same["name"] = format!("{one} name").into();
    let reported = refused(contracts.create(&same.to_string())).await;
    assert!(
        matches!(&reported, Error::AlreadyExists { kind: "contract", name, .. } if name.contains(&one) && name.contains("names are unique")),
        "{reported}"
    );
    contracts.set_settings(Settings { unique_names: false, ..Settings::default() }.into()).await.unwrap();
    let result = contracts.create(&same.to_string()).await;
    let strict = Settings { refuse_findings: true, unique_names: true };
    contracts.set_settings(strict.clone().into()).await.unwrap();
    assert_eq!(contracts.settings().await.unwrap(), strict);
    let poor = contracts.create(&contract(&unique("poor"), "1.0.0", json!([])).to_string()).await;
    contracts.set_settings(Settings::default().into()).await.unwrap();
    result.unwrap();
    assert!(matches!(poor.unwrap_err(), Error::Refused(reason) if reason.contains("has no fields")));
}

async fn invalid_status_transitions_are_refused(registry: &Registry) {
    let id = created(registry, "status").await;
    let contracts = registry.contracts();
    let reported = refused(contracts.act(&id, ContractAction::SetStatus(ContractStatus::Retired))).await.to_string();
    assert!(reported.contains("is draft and cannot become retired: it may become active or deprecated"), "{reported}");
    for status in [ContractStatus::Active, ContractStatus::Deprecated, ContractStatus::Retired] {
        let now = contracts.act(&id, ContractAction::SetStatus(status)).await.unwrap();
        assert_eq!((now.status, now.document["status"].as_str()), (status, Some(status.name())));
    }
    assert!(matches!(
        refused(contracts.act(&id, ContractAction::SetStatus(ContractStatus::Active))).await,
        Error::Refused(_)
    ));
    let next = contract(&id, "1.1.0", json!([number(), field("more", "string")])).to_string();
    assert!(matches!(refused(contracts.push(&next, Push::default())).await, Error::Refused(_)));

    let other = created(registry, "status").await;
    assert!(contracts.delete(&other).await.unwrap() && contracts.delete(&other).await.unwrap());
    assert_eq!(contracts.get(&other).await.unwrap().unwrap().status, ContractStatus::Retired);
    assert!(!contracts.delete("nobody has this").await.unwrap());
}

async fn a_review_is_decided_by_its_reviewers(registry: &Registry) {
    let id = created(registry, "review").await;
    let acting_as = |by: &str| registry.clone().acting_as(by);
    let submit = |reviewers: &[&str]| ContractAction::Submit {
        reviewers: reviewers.iter().map(ToString::to_string).collect(),
        message: "please".into(),
    };
    let feedback = |text: &str| text.to_owned();
    assert!(matches!(refused(acting_as("ada").contracts().act(&id, submit(&[]))).await, Error::InvalidArgument { .. }));
    let waiting = acting_as("ada").contracts().act(&id, submit(&["linus"])).await.unwrap();
    assert_eq!(waiting.status, ContractStatus::PendingReview);
    let sections = ContractAction::SetMetadata(json!({"domain": "x"}));
    assert!(matches!(refused(acting_as("eve").contracts().act(&id, sections)).await, Error::Refused(_)));
    let own = acting_as("eve").approvals().create_request(&id, vec!["eve".into()], "").await.unwrap();
    acting_as("eve").approvals().approve(&own.id, "").await.unwrap();
    assert_eq!(registry.contracts().get(&id).await.unwrap().unwrap().status, ContractStatus::PendingReview);
    let reported = refused(
        acting_as("eve")
            .contracts()
            .act(&id, ContractAction::Approve { version: String::new(), feedback: feedback("") }),
    )
    .await;
    assert!(matches!(&reported, Error::PermissionDenied(reason) if reason.contains("linus")), "{reported}");
    assert!(matches!(
        refused(
            acting_as("linus")
                .contracts()
                .act(&id, ContractAction::Reject { version: String::new(), feedback: feedback(" ") })
        )
        .await,
        Error::InvalidArgument { .. }
    ));
    let back = acting_as("linus")
        .contracts()
        .act(&id, ContractAction::Reject { version: String::new(), feedback: feedback("no owner") })
        .await
        .unwrap();
    assert_eq!((back.status, back.review.unwrap().feedback.as_str()), (ContractStatus::Draft, "no owner"));
    // If the team is named as reviewer, any of its members can approve.
    acting_as("ada").contracts().act(&id, submit(&[&format!("{id} team")])).await.unwrap();
    let done = acting_as("grace")
        .contracts()
        .act(&id, ContractAction::Approve { version: String::new(), feedback: feedback("") })
        .await
        .unwrap();
    assert_eq!((done.status, done.review.unwrap().decided_by.as_str()), (ContractStatus::Active, "grace"));
}

async fn the_submitter_can_withdraw_a_contract(registry: &Registry) {
    let id = created(registry, "withdrawn").await;
    let acting_as = |by: &str| registry.clone().acting_as(by);
    let submit = |to: &str| ContractAction::Submit { reviewers: vec![to.into()], message: String::new() };
    let draft = || ContractAction::SetStatus(ContractStatus::Draft);
    let waiting = acting_as("ada").contracts().act(&id, submit("linus, bob,")).await.unwrap();
    assert_eq!(waiting.review.unwrap().reviewers, ["linus", "bob"]);
    let reported = refused(acting_as("bob").contracts().act(&id, draft())).await.to_string();
    assert!(reported.contains("or ada, who submitted it, must make it a draft again"), "{reported}");
    let now = acting_as("ada").contracts().act(&id, draft()).await.unwrap();
    assert_eq!((now.status, now.document["status"].as_str(), now.review), (ContractStatus::Draft, Some("draft"), None));
    assert!(matches!(
        refused(acting_as("ada").contracts().act(&id, submit(" , "))).await,
        Error::InvalidArgument { .. }
    ));

    // Withdrawing a later submission does not undo an earlier rejection.
    acting_as("ada").contracts().act(&id, submit("linus")).await.unwrap();
    acting_as("linus")
        .contracts()
        .act(&id, ContractAction::Reject { version: String::new(), feedback: "no".into() })
        .await
        .unwrap();
    acting_as("ada").contracts().act(&id, submit("bob")).await.unwrap();
    acting_as("ada").contracts().act(&id, draft()).await.unwrap();
    let active = ContractAction::SetStatus(ContractStatus::Active);
    assert!(matches!(refused(acting_as("ada").contracts().act(&id, active)).await, Error::Refused(_)));
    let request = registry.approvals().create_request(&id, vec!["linus,bob".into()], "").await.unwrap();
    assert_eq!(request.approvers, ["linus", "bob"]);
}

async fn the_author_of_a_contract_cannot_override_a_rejection(registry: &Registry) {
    let acting_as = |by: &str| registry.clone().acting_as(by);
    let id = unique("overruled");
    let active = |version: &str, status: &str| {
        let mut contract = contract(&id, version, json!([number(), field("more", "string")]));
        contract["status"] = status.into();
        contract.to_string()
    };
    acting_as("ada").contracts().create(&contract(&id, "1.0.0", json!([number()])).to_string()).await.unwrap();
    let submit = |to: &[&str]| ContractAction::Submit {
        reviewers: to.iter().map(ToString::to_string).collect(),
        message: String::new(),
    };
    let reject = || ContractAction::Reject { version: String::new(), feedback: "no".into() };
    let approve = || ContractAction::Approve { version: String::new(), feedback: String::new() };
    let refused_as = async |by: &str, action: ContractAction| refused(acting_as(by).contracts().act(&id, action)).await;
    acting_as("ada").contracts().act(&id, submit(&["linus"])).await.unwrap();
    acting_as("linus").contracts().act(&id, reject()).await.unwrap();

    // The author cannot get around the rejection by setting the status, pushing a new version, or approving the contract herself.
    let reported = refused_as("ada", ContractAction::SetStatus(ContractStatus::Active)).await.to_string();
    assert!(reported.contains("linus has rejected the contract"), "{reported}");
    assert!(matches!(
        refused(acting_as("ada").contracts().push(&active("1.1.0", "Active"), Push::default())).await,
        Error::Refused(_)
    ));
    assert!(matches!(refused_as("ada", submit(&["ada"])).await, Error::InvalidArgument { .. }));
    acting_as("ada").contracts().act(&id, submit(&["ada", "eve"])).await.unwrap();
    assert!(matches!(refused_as("ada", approve()).await, Error::PermissionDenied(_)));
    acting_as("eve").contracts().act(&id, reject()).await.unwrap();
    let own = acting_as("ada").approvals().create_request(&id, vec!["ada".into()], "").await.unwrap();
    assert!(matches!(refused(acting_as("ada").approvals().approve(&own.id, "")).await, Error::PermissionDenied(_)));
    assert_eq!(registry.contracts().get(&id).await.unwrap().unwrap().status, ContractStatus::Draft);

    // She can push a corrected version, and somebody else can approve it.
    acting_as("ada").contracts().push(&active("1.1.0", "draft"), Push::default()).await.unwrap();
    let other = acting_as("ada").approvals().create_request(&id, vec!["grace".into()], "").await.unwrap();
    acting_as("grace").approvals().approve(&other.id, "").await.unwrap();
    let now = registry.contracts().get(&id).await.unwrap().unwrap();
    assert!(now.status == ContractStatus::Active && now.review.unwrap().approved);

    // A rejected approval request also blocks the contract. The one who rejected it can still activate the contract.
    let id = created(registry, "overruled").await;
    let request = acting_as("ada").approvals().create_request(&id, vec!["linus".into()], "").await.unwrap();
    acting_as("linus").approvals().reject(&request.id, "no").await.unwrap();
    let set = || ContractAction::SetStatus(ContractStatus::Active);
    assert!(matches!(refused(acting_as("ada").contracts().act(&id, set())).await, Error::Refused(_)));
    acting_as("linus").contracts().act(&id, set()).await.unwrap();
}

/// Pushes a version with a status, whose only fields are the key and `name`. Another name makes it a breaking change.
async fn push_with_field(registry: &Registry, id: &str, version: &str, status: &str, name: &str) -> Contract {
    let mut next = contract(id, version, json!([number(), field(name, "string")]));
    next["status"] = status.into();
    registry.contracts().push(&next.to_string(), Push { allow_breaking: true, ..Push::default() }).await.unwrap();
    registry.contracts().get(id).await.unwrap().unwrap()
}

fn submit_to_linus() -> ContractAction {
    ContractAction::Submit { reviewers: vec!["linus".into()], message: String::new() }
}

async fn a_review_decides_only_the_version_that_was_read(registry: &Registry) {
    let id = unique("swapped");
    let ada = registry.clone().acting_as("ada");
    let linus = registry.clone().acting_as("linus");
    let approve = |version: &str| ContractAction::Approve { version: version.into(), feedback: String::new() };
    push_with_field(&ada, &id, "2.0.1", "draft", "a").await;
    ada.contracts().act(&id, submit_to_linus()).await.unwrap();
    ada.contracts().act(&id, ContractAction::SetStatus(ContractStatus::Draft)).await.unwrap();
    let unseen = ContractAction::SetMetadata(json!({"domain": "unseen"}));
    assert!(matches!(refused(ada.contracts().act(&id, unseen)).await, Error::Refused(_)));
    push_with_field(&ada, &id, "3.0.0", "draft", "b").await;
    let waiting = ada.contracts().act(&id, submit_to_linus()).await.unwrap();

    let reject = ContractAction::Reject { version: "2.0.1".into(), feedback: "no".into() };
    for outdated in [approve("2.0.1"), approve(""), reject] {
        let error = refused(linus.contracts().act(&id, outdated)).await;
        assert!(matches!(&error, Error::Refused(reason) if reason.contains("--version 3.0.0")), "{error}");
    }
    assert_eq!(registry.contracts().get(&id).await.unwrap(), Some(waiting));
    assert_eq!(linus.contracts().act(&id, approve("3.0.0")).await.unwrap().status, ContractStatus::Active);

    let next = push_with_field(&ada, &id, "4.0.0", "active", "c").await;
    assert_eq!(next.review.unwrap().version, "3.0.0");
}

async fn an_approval_request_is_for_one_version(registry: &Registry) {
    let id = unique("outdated");
    let acting_as = |by: &str| registry.clone().acting_as(by);
    let ask = async || registry.approvals().create_request(&id, vec!["linus,grace".into()], "").await.unwrap();
    let current = async || registry.contracts().get(&id).await.unwrap().unwrap();
    push_with_field(registry, &id, "1.0.0", "draft", "a").await;
    let old = ask().await;
    assert_eq!(old.contract_version, "1.0.0");
    acting_as("linus").approvals().approve(&old.id, "").await.unwrap();
    let unseen = ContractAction::SetMetadata(json!({"domain": "unseen"}));
    assert!(matches!(refused(registry.contracts().act(&id, unseen)).await, Error::Refused(_)));
    let pushed = push_with_field(registry, &id, "3.0.0", "draft", "b").await;

    assert!(matches!(refused(acting_as("grace").approvals().approve(&old.id, "")).await, Error::Refused(_)));
    let closed = acting_as("grace").approvals().reject(&old.id, "outdated").await.unwrap();
    assert_eq!((closed.status, closed.approvals.len()), (ApprovalStatus::Rejected, 1));
    assert_eq!(current().await, pushed);

    let new = ask().await;
    acting_as("grace").approvals().approve(&new.id, "").await.unwrap();
    assert_eq!(current().await.status, ContractStatus::Draft);
    acting_as("linus").approvals().approve(&new.id, "").await.unwrap();
    assert_eq!(current().await.status, ContractStatus::Active);
}

async fn the_baseline_is_never_a_rejected_version(registry: &Registry) {
    let linus = registry.clone().acting_as("linus");
    let reject = async |id: &str| {
        let request = registry.approvals().create_request(id, vec!["linus".into()], "").await.unwrap();
        linus.approvals().reject(&request.id, "no").await.unwrap();
    };
    let id = unique("baseline");
    assert_eq!(push_with_field(registry, &id, "1.0.0", "draft", "a").await.baseline, "");
    assert_eq!(push_with_field(registry, &id, "2.0.0", "draft", "b").await.baseline, "1.0.0");
    reject(&id).await;
    assert_eq!(push_with_field(registry, &id, "2.0.1", "draft", "b").await.baseline, "1.0.0");
    registry.contracts().act(&id, submit_to_linus()).await.unwrap();
    let approve = ContractAction::Approve { version: "2.0.1".into(), feedback: String::new() };
    assert_eq!(linus.contracts().act(&id, approve).await.unwrap().baseline, "1.0.0");

    assert_eq!(push_with_field(registry, &id, "3.0.0", "active", "c").await.baseline, "2.0.1");
    reject(&id).await;
    assert_eq!(push_with_field(registry, &id, "3.0.1", "active", "c").await.baseline, "2.0.1");

    let id = unique("baseline");
    push_with_field(registry, &id, "1.0.0", "draft", "a").await;
    reject(&id).await;
    assert_eq!(push_with_field(registry, &id, "1.0.1", "draft", "a").await.baseline, "");
}

async fn a_retired_contract_frees_its_name(registry: &Registry) {
    let old = created(registry, "retired").await;
    let new = unique("retired");
    let mut next = contract(&new, "1.0.0", json!([number()]));
    next["name"] = format!("{old} name").into();
    assert!(matches!(refused(registry.contracts().create(&next.to_string())).await, Error::AlreadyExists { .. }));
    registry.contracts().delete(&old).await.unwrap();
    registry.contracts().create(&next.to_string()).await.unwrap();
    let earlier = registry.contracts().get(&old).await.unwrap().unwrap();
    assert_eq!((earlier.status, earlier.name), (ContractStatus::Retired, format!("{old} name")));
}

async fn contracts_follow_the_defaults_of_the_registry(registry: &Registry) {
    let old = created(registry, "defaults").await;
    let own = created(registry, "defaults").await;
    registry.contracts().act(&own, ContractAction::SetCompatibility(Compatibility::Forward)).await.unwrap();
    let chosen = created(registry, "defaults").await;
    registry.contracts().act(&chosen, ContractAction::SetCompatibility(Compatibility::Backward)).await.unwrap();
    registry.set_defaults(Defaults { compatibility: Compatibility::Full }).await.unwrap();
    let new = created(registry, "defaults").await;
    let now = registry.defaults().await;
    let has = async |id: &String| registry.contracts().get(id).await.unwrap().unwrap().compatibility;
    let found = [has(&old).await, has(&new).await, has(&own).await, has(&chosen).await];
    registry.set_defaults(Defaults::default()).await.unwrap();
    assert_eq!(now.unwrap().compatibility, Compatibility::Full);
    assert_eq!(found, [Compatibility::Full, Compatibility::Full, Compatibility::Forward, Compatibility::Backward]);
    assert_eq!([has(&old).await, has(&own).await], [Compatibility::Backward, Compatibility::Forward]);
}

/// A handwritten contract in the layout of version 2.2 of the standard.
fn older(id: &str, version: &str) -> Value {
    json!({
        "kind": "DataContract", "uuid": id, "version": version, "type": "tables", "status": "Active", "datasetName": format!("{id} name"),
        "quantumName": "shop", "dataset": [{"table": "orders", "tags": null, "physicalName": "orders_1", "columns": [
            {"column": "number", "isPrimaryKey": true, "isNullable": false, "logicalType": "integer", "physicalType": "int"},
            {"column": "email", "classification": "Personal", "logicalType": "string", "physicalType": "varchar(20)"},
        ]}],
    })
}

async fn contracts_of_all_versions_round_trip(registry: &Registry) {
    let with = |version: &str, more: Value| {
        let mut contract = contract(&unique("version"), "1.0.0", json!([number()]));
        contract["apiVersion"] = version.into();
        contract["team"] = json!([{"username": "ada"}]);
        contract.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        contract
    };
    let named = json!({"schema": [{"name": "t", "properties": [{"name": "a", "enum": [{"value": 1}]}]}], "team": {"name": "x"}});
    for contract in [
        older(&unique("version"), "1.0.0"),
        with("v3.0.0", json!({"status": "production"})),
        with("v3.0.1", json!({})),
        with("v3.0.2", json!({})),
        with("v3.1.0", json!({})),
        with("v3.2.0", named.clone()),
    ] {
        let created = registry.contracts().create(&contract.to_string()).await.unwrap();
        assert_eq!(created.document, contract);
        let earlier = registry.contracts().get_version(&created.id, "1.0.0").await.unwrap().unwrap();
        assert_eq!(earlier.document, contract);
    }
    // Fields that were added in v3.2 are refused in a contract that declares v3.1.
    let reported = refused(registry.contracts().create(&with("v3.1.0", named).to_string())).await.to_string();
    assert!(reported.contains("Standard v3.1.0") && reported.contains("say `apiVersion: v3.2.0`"), "{reported}");
}

async fn a_contract_moves_from_the_older_layout_to_the_newer(registry: &Registry) {
    let id = unique("layout").replace(['-', '_'], "");
    let contracts = registry.contracts();
    let created = contracts.create(&older(&id, "1.0.0").to_string()).await.unwrap();
    assert_eq!(
        (created.id.as_str(), created.name, created.status),
        (id.as_str(), format!("{id} name"), ContractStatus::Active)
    );
    let filter = SchemaFilter { contract_id: Some(id.clone()), has_pii: Some(true), ..SchemaFilter::default() };
    let (found, _) = registry.schema_catalog().find_schemas(filter, Part::default()).await.unwrap();
    assert_eq!((found[0].name.as_str(), found[0].primary_key_field.as_str()), ("orders", "number"));
    let named = ContractFilter { schema_name: Some("orders".into()), ..ContractFilter::default() };
    let hits = contracts.search(&id, named, 100).await.unwrap();
    assert!(hits.iter().any(|hit| hit.contract_id == id));
    // Lists omit the tables of a contract, also under the name `dataset` of the older layout.
    let (listed, _) = contracts.list(ContractFilter::default(), Part { limit: 100, offset: 0 }).await.unwrap();
    assert_eq!(listed.iter().find(|one| one.id == id).unwrap().document.get("dataset"), None);

    let next = json!({
        "apiVersion": "v3.1.0", "kind": "DataContract", "id": id, "name": format!("{id} name"), "version": "1.1.0", "status": "active",
        "schema": [{"name": "orders", "physicalName": "orders_1", "properties": [
            {"name": "number", "primaryKey": true, "required": true, "logicalType": "integer", "physicalType": "INTEGER"},
            {"name": "email", "classification": "personal", "logicalType": "string", "physicalType": "varchar(20)"},
        ]}],
    });
    let pushed = contracts.push(&next.to_string(), Push::default()).await.unwrap();
    assert_eq!((pushed.before.as_str(), pushed.changes), ("1.0.0", vec![]));
}

async fn a_deprecated_contract_names_its_replacement(registry: &Registry) {
    let old = created(registry, "old").await;
    let new = created(registry, "new").await;
    let contracts = registry.contracts();
    let deprecate = |reason: &str, replacement: &str| ContractAction::Deprecate {
        reason: reason.into(),
        replacement: replacement.into(),
    };
    assert!(matches!(refused(contracts.act(&old, deprecate("", ""))).await, Error::InvalidArgument { .. }));
    // The replacement must be active.
    assert!(matches!(refused(contracts.act(&old, deprecate("old", &new))).await, Error::InvalidArgument { .. }));
    assert!(matches!(refused(contracts.act(&old, deprecate("old", "nothing"))).await, Error::NotFound { .. }));
    contracts.act(&new, ContractAction::SetStatus(ContractStatus::Active)).await.unwrap();
    let deprecated = contracts.act(&old, deprecate("old", &new)).await.unwrap();
    assert_eq!((deprecated.status, deprecated.deprecation.unwrap().replacement), (ContractStatus::Deprecated, new));
}

async fn a_contract_is_rolled_back_to_an_earlier_version(registry: &Registry) {
    let id = created(registry, "back").await;
    let contracts = registry.contracts();
    let next = contract(&id, "1.1.0", json!([number(), field("more", "string")])).to_string();
    contracts.push(&next, Push::default()).await.unwrap();
    let back = |version: &str| ContractAction::RollBack { version: version.into(), reason: "wrong".into() };
    assert!(matches!(refused(contracts.act(&id, back("9.9.9"))).await, Error::NotFound { .. }));
    let now = contracts.act(&id, back("1.0.0")).await.unwrap();
    // The rollback removes a field, which is a breaking change, so it creates a major version.
    assert_eq!((now.version.as_str(), now.document["schema"][0]["properties"].clone()), ("2.0.0", json!([number()])));
    let (versions, total) = contracts.list_versions(&id, Part::default()).await.unwrap();
    assert_eq!((versions[0].notes.as_str(), total), ("back to 1.0.0: wrong", 3));
}

async fn sections_change_without_a_version(registry: &Registry) {
    let id = created(registry, "sections").await;
    let contracts = registry.contracts();
    let set = |members: Value| ContractAction::SetMetadata(members);
    let now = contracts.act(&id, set(json!({"domain": "sales", "description": null}))).await.unwrap();
    assert_eq!((now.document["domain"].as_str(), now.document.get("description")), (Some("sales"), None));
    assert_eq!((now.version.as_str(), contracts.list_versions(&id, Part::default()).await.unwrap().1), ("1.0.0", 1));
    for wrong in [json!({"schema": []}), json!({"colour": "red"}), json!([])] {
        assert!(matches!(refused(contracts.act(&id, set(wrong))).await, Error::InvalidArgument { .. }));
    }
}

async fn contracts_are_listed_with_their_total(registry: &Registry) {
    let team = unique("lister");
    let mut ids = Vec::new();
    for at in 0..5 {
        let id = format!("{team}-{at}");
        let mut contract = contract(&id, "1.0.0", json!([number()]));
        contract["team"]["name"] = team.clone().into();
        contract["schema"][0]["name"] = format!("{team}_{}", at % 2).into();
        registry.contracts().create(&contract.to_string()).await.unwrap();
        ids.push(id);
    }
    registry.contracts().act(&ids[1], ContractAction::SetStatus(ContractStatus::Active)).await.unwrap();
    let of_team = || ContractFilter { owner: Some(team.clone()), ..ContractFilter::default() };
    let part = |limit, offset| Part { limit, offset };
    let listed = |found: (Vec<Contract>, u64)| (found.0.into_iter().map(|one| one.id).collect::<Vec<_>>(), found.1);
    let contracts = registry.contracts();
    // The most recently changed contracts come first. The total counts all matches, not only this page.
    let (first, total) = listed(contracts.list(of_team(), part(2, 0)).await.unwrap());
    assert_eq!((first, total), (vec![ids[1].clone(), ids[4].clone()], 5));
    assert_eq!(listed(contracts.list(of_team(), part(2, 4)).await.unwrap()), (vec![ids[0].clone()], 5));
    assert_eq!(listed(contracts.list(of_team(), part(2, 9)).await.unwrap()), (vec![], 5));
    let active = ContractFilter { status: Some(ContractStatus::Active), ..of_team() };
    let (found, total) = contracts.list(active, Part::default()).await.unwrap();
    assert_eq!((found[0].document.get("schema"), total), (None, 1));
    let of_schema = ContractFilter { schema_name: Some(format!("{team}_1")), ..ContractFilter::default() };
    assert_eq!(listed(contracts.list(of_schema, Part::default()).await.unwrap()).1, 2);
    let by_schema = registry.schema_catalog().get_contracts_by_schema(&format!("{team}_1")).await.unwrap();
    assert_eq!(by_schema, [ids[1].clone(), ids[3].clone()]);
    for wrong in [part(0, 0), part(101, 0)] {
        let reported = contracts.list(of_team(), wrong).await;
        assert!(wrong.limit == 0 || matches!(reported, Err(Error::InvalidArgument { .. })));
    }
}

async fn contracts_are_found_by_words_in_their_fields(registry: &Registry) {
    let word = unique("zebra").replace(['-', '_'], "");
    let named = unique("found");
    let described = unique("found");
    let mut one = contract(&named, "1.0.0", json!([number()]));
    one["name"] = format!("{word} events").into();
    let mut other = contract(
        &described,
        "1.0.0",
        json!([{"name": "a", "logicalType": "string", "description": format!("a {word}")}]),
    );
    other["description"]["purpose"] = "something else".into();
    for contract in [one, other] {
        registry.contracts().create(&contract.to_string()).await.unwrap();
    }
    let hits = registry.contracts().search(&format!("{word} nothing"), ContractFilter::default(), 50).await.unwrap();
    let ids: Vec<&str> = hits.iter().map(|hit| hit.contract_id.as_str()).collect();
    assert_eq!(ids, [named.as_str(), described.as_str()]);
    assert!(hits[0].score > hits[1].score && hits[0].contract_name == format!("{word} events"));
    // A search also applies the other filters.
    let active = ContractFilter { status: Some(ContractStatus::Active), ..ContractFilter::default() };
    assert!(registry.contracts().search(&word, active, 50).await.unwrap().is_empty());
}

async fn the_catalog_follows_the_contracts(registry: &Registry) {
    let id = unique("catalog");
    let personal = json!({"name": "email", "logicalType": "string", "classification": "PII"});
    registry.contracts().create(&contract(&id, "1.0.0", json!([number(), personal])).to_string()).await.unwrap();
    let catalog = registry.schema_catalog();
    let of = |filter: SchemaFilter| SchemaFilter { contract_id: Some(id.clone()), ..filter };
    let (found, total) = catalog.find_schemas(of(SchemaFilter::default()), Part::default()).await.unwrap();
    let one = &found[0];
    assert_eq!(
        (total, one.name.as_str(), one.field_names.join(","), one.has_pii),
        (1, "orders", "number,email".into(), true)
    );
    assert_eq!((one.primary_key_field.as_str(), one.contract_status), ("number", ContractStatus::Draft));
    let some = |text: &str| Some(text.to_owned());
    for (filter, count) in [
        (SchemaFilter { name: some("ORD"), ..SchemaFilter::default() }, 1),
        (SchemaFilter { physical_name: some("or"), ..SchemaFilter::default() }, 1),
        (SchemaFilter { physical_name: some("o.d"), ..SchemaFilter::default() }, 0),
        (SchemaFilter { field_name: some("email"), has_pii: Some(true), ..SchemaFilter::default() }, 1),
        (SchemaFilter { field_name: some("emai"), ..SchemaFilter::default() }, 0),
    ] {
        assert_eq!(catalog.find_schemas(of(filter.clone()), Part::default()).await.unwrap().1, count, "{filter:?}");
    }
    let with_pii =
        ContractFilter { has_pii: Some(true), owner: Some(format!("{id} team")), ..ContractFilter::default() };
    assert_eq!(registry.contracts().list(with_pii, Part::default()).await.unwrap().1, 1);

    registry.contracts().act(&id, ContractAction::SetStatus(ContractStatus::Active)).await.unwrap();
    let mut next = contract(&id, "2.0.0", json!([]));
    next["schema"][0]["name"] = "lines".into();
    next["status"] = "active".into();
    let allowed = Push { allow_breaking: true, ..Push::default() };
    registry.contracts().push(&next.to_string(), allowed).await.unwrap();
    let (found, _) = catalog.find_schemas(of(SchemaFilter::default()), Part::default()).await.unwrap();
    let reported: Vec<_> =
        found.iter().map(|one| (one.name.as_str(), one.contract_version.as_str(), one.contract_status)).collect();
    assert_eq!(reported, [("lines", "2.0.0", ContractStatus::Active)]);
    assert!(catalog.rebuild_catalog().await.unwrap() >= 1);
    assert_eq!(catalog.find_schemas(of(SchemaFilter::default()), Part::default()).await.unwrap().0, found);
}

async fn the_large_example_is_imported_completely(registry: &Registry) {
    let text = include_str!("../../examples/data/contracts/postgresql-adventureworks-contract.odcs.yaml");
    let id = unique("works");
    let text = text.replace("6aeafdc1-ed62-4c8f-bf0a-da1061c98cdb", &id);
    let pushed = registry.contracts().push(&text, Push::default()).await.unwrap();
    assert!(pushed.changed && !pushed.findings.is_empty());
    let whole = registry.contracts().get(&id).await.unwrap().unwrap();
    let tables = whole.document["schema"].as_array().unwrap().len();
    let filter = SchemaFilter { contract_id: Some(id.clone()), ..SchemaFilter::default() };
    let (found, total) = registry.schema_catalog().find_schemas(filter, Part { limit: 100, offset: 0 }).await.unwrap();
    assert_eq!((found.len(), total), (tables, tables as u64));
    assert!(!registry.contracts().search("\"vacation hours\"", ContractFilter::default(), 5).await.unwrap().is_empty());
}

async fn validations_are_stored_and_counted(registry: &Registry) {
    let contract_id = created(registry, "validation").await;
    let validations = registry.validations();
    let record = |passed: bool, errors: u64, took: Option<f64>| ValidationRecord {
        contract_id: contract_id.clone(),
        passed,
        row_count: 100,
        error_count: errors,
        duration_ms: took,
        ..ValidationRecord::default()
    };
    assert_eq!(validations.get_stats(&contract_id, 30).await.unwrap().pass_rate, 0.0);
    let first = validations.record(record(true, 0, Some(10.0))).await.unwrap();
    let second = validations.record(record(false, 5, Some(20.0))).await.unwrap();
    validations.record(record(true, 0, None)).await.unwrap();
    assert!(first.id != second.id && first.recorded_at_ms > 0 && second.error_rate == 0.05);
    let filter =
        |passed| ValidationFilter { contract_id: Some(contract_id.clone()), passed, ..ValidationFilter::default() };
    let (found, total) = validations.list(filter(None), Part { limit: 2, offset: 1 }).await.unwrap();
    assert_eq!(
        (found.iter().map(|one| one.id.clone()).collect::<Vec<_>>(), total),
        (vec![second.id.clone(), first.id], 3)
    );
    assert_eq!(validations.list(filter(Some(false)), Part::default()).await.unwrap().0, std::slice::from_ref(&second));
    let then = ValidationFilter { from_ms: Some(second.recorded_at_ms + 86_400_000), ..filter(None) };
    assert_eq!(validations.list(then, Part::default()).await.unwrap().1, 0);
    let stats = validations.get_stats(&contract_id, 30).await.unwrap();
    assert_eq!((stats.total_runs, stats.passed_runs, stats.failed_runs, stats.total_rows), (3, 2, 1, 300));
    assert_eq!((stats.total_errors, stats.avg_duration_ms, (stats.pass_rate * 3.0).round()), (5, 15.0, 2.0));
    let many = ValidationRecord { sample_errors: vec![json!({}); 101], ..record(true, 0, None) };
    assert!(matches!(refused(validations.record(many)).await, Error::InvalidArgument { .. }));
    assert!(matches!(refused(validations.get_stats(&contract_id, 366)).await, Error::InvalidArgument { .. }));
}

async fn runs_progress_and_finish(registry: &Registry) {
    let contract_id = created(registry, "run").await;
    let runs = registry.runs();
    let run = runs.create(Run { contract_id: contract_id.clone(), ..Run::default() }).await.unwrap();
    assert_eq!((run.status, run.completed_at_ms), (RunStatus::Pending, None));
    let result = json!({"rows": 7});
    let running = runs.update_status(&run.id, RunStatus::Running, Some(result.clone())).await.unwrap();
    assert!(running.updated_at_ms.is_some() && running.completed_at_ms.is_none());
    let ended = runs.update_status(&run.id, RunStatus::Completed, None).await.unwrap();
    assert!(ended.completed_at_ms.is_some() && ended.result == result);
    assert_eq!(runs.get(&run.id).await.unwrap(), Some(ended));
    let filter = RunFilter { contract_id: Some(contract_id), status: Some(RunStatus::Failed), ..RunFilter::default() };
    assert_eq!(runs.list(filter, Part::default()).await.unwrap().1, 0);
    assert!(matches!(refused(runs.update_status("nothing", RunStatus::Failed, None)).await, Error::NotFound { .. }));
}

async fn issues_are_closed_with_a_resolution(registry: &Registry) {
    let contract_id = created(registry, "issue").await;
    let registry = registry.clone().acting_as("ada");
    let issues = registry.issues();
    let new = Issue { contract_id: contract_id.clone(), title: "Rows are lost".into(), ..Issue::default() };
    let issue = issues.create(new).await.unwrap();
    assert_eq!((issue.status, issue.severity), (IssueStatus::Open, Severity::Warning));
    let members = |value: Value| value.as_object().unwrap().clone();
    let now =
        issues.update(&issue.id, members(json!({"severity": "critical", "status": "in_progress"}))).await.unwrap();
    assert!(now.severity == Severity::Critical && now.in_progress_at_ms.is_some());
    for wrong in [
        json!({"status": "resolved"}),
        json!({"id": "x"}),
        json!({"colour": "red"}),
        json!({"severity": "bad"}),
        json!({"title": ""}),
    ] {
        assert!(
            matches!(refused(issues.update(&issue.id, members(wrong.clone()))).await, Error::InvalidArgument { .. }),
            "{wrong}"
        );
    }
    let done = issues.resolve(&issue.id, Resolution::Fixed, "found them").await.unwrap();
    assert_eq!((done.status, done.resolved_by.as_str()), (IssueStatus::Resolved, "ada"));
    assert!(matches!(
        refused(issues.update(&issue.id, members(json!({"status": "ignored"})))).await,
        Error::Refused(_)
    ));
    let open = issues.update(&issue.id, members(json!({"status": "open"}))).await.unwrap();
    assert_eq!((open.resolution, open.resolved_at_ms), (None, None));
    let filter = |search: &str| IssueFilter {
        contract_id: Some(contract_id.clone()),
        search: Some(search.into()),
        severity: Some(Severity::Critical),
        ..IssueFilter::default()
    };
    assert_eq!(issues.list(filter("rows ARE"), Part::default()).await.unwrap().0, [open]);
    assert_eq!(issues.list(filter("rows?"), Part::default()).await.unwrap().1, 0);
}

async fn comments_are_oldest_first_and_reactions_count_once(registry: &Registry) {
    let contract_id = created(registry, "comment").await;
    let new =
        |content: &str| Comment { contract_id: contract_id.clone(), content: content.into(), ..Comment::default() };
    let comments = registry.comments();
    let first = comments.create(new("one")).await.unwrap();
    let second = comments.create(new("two")).await.unwrap();
    for by in ["ada", "ada", "grace"] {
        registry.clone().acting_as(by).comments().add_reaction(&first.id, "+1").await.unwrap();
    }
    let first = comments.get(&first.id).await.unwrap().unwrap();
    assert_eq!(first.reactions["+1"].iter().collect::<Vec<_>>(), ["ada", "grace"]);
    let second = comments.update(&second.id, "three").await.unwrap();
    let filter = || CommentFilter { contract_id: Some(contract_id.clone()), thread_id: None };
    assert_eq!(comments.list(filter(), Part::default()).await.unwrap(), (vec![first.clone(), second], 2));
    assert!(comments.delete(&first.id).await.unwrap() && !comments.delete(&first.id).await.unwrap());
    assert_eq!(comments.list(filter(), Part::default()).await.unwrap().1, 1);
    for wrong in ["", " ", &"x".repeat(5_001)] {
        assert!(matches!(refused(comments.create(new(wrong))).await, Error::InvalidArgument { .. }));
    }
    assert!(matches!(
        refused(comments.list(CommentFilter::default(), Part::default())).await,
        Error::InvalidArgument { .. }
    ));
}

async fn approvals_need_all_and_one_rejection_decides(registry: &Registry) {
    let contract_id = created(registry, "approval").await;
    let approvers = || vec!["ada".to_owned(), "grace".to_owned()];
    let request = registry.approvals().create_request(&contract_id, approvers(), "").await.unwrap();
    let acting_as = |by: &str| registry.clone().acting_as(by);
    assert!(matches!(refused(acting_as("eve").approvals().approve(&request.id, "")).await, Error::PermissionDenied(_)));
    // Two approvals by the same person count once.
    for _ in 0..2 {
        let now = acting_as("ada").approvals().approve(&request.id, "fine").await.unwrap();
        assert_eq!(now.status, ApprovalStatus::Pending);
    }
    let waiting = |approver: &str| ApprovalFilter {
        contract_id: Some(contract_id.clone()),
        status: Some(ApprovalStatus::Pending),
        approver: Some(approver.into()),
    };
    assert_eq!(registry.approvals().list(waiting("grace"), Part::default()).await.unwrap().1, 1);
    assert_eq!(registry.approvals().list(waiting("eve"), Part::default()).await.unwrap().1, 0);
    let done = acting_as("grace").approvals().approve(&request.id, "").await.unwrap();
    assert_eq!((done.status, done.approvals.len()), (ApprovalStatus::Approved, 3));
    assert_eq!(registry.contracts().get(&contract_id).await.unwrap().unwrap().status, ContractStatus::Active);
    assert!(matches!(refused(acting_as("grace").approvals().reject(&request.id, "late")).await, Error::Refused(_)));

    let other = registry.approvals().create_request(&contract_id, approvers(), "").await.unwrap();
    let no = acting_as("ada").approvals().reject(&other.id, "no").await.unwrap();
    assert_eq!((no.status, no.rejections[0].reason.as_str()), (ApprovalStatus::Rejected, "no"));
    assert!(matches!(
        refused(registry.approvals().create_request(&contract_id, vec![], "")).await,
        Error::InvalidArgument { .. }
    ));
}

async fn missing_records_are_reported(registry: &Registry) {
    let nothing = "nobody has this";
    assert_eq!(registry.contracts().get(nothing).await.unwrap(), None);
    assert_eq!(registry.contracts().get_version(nothing, "1.0.0").await.unwrap(), None);
    assert_eq!(registry.runs().get(nothing).await.unwrap(), None);
    assert!(matches!(refused(registry.contracts().diff(nothing, "", "")).await, Error::NotFound { .. }));
    let update = contract(nothing, "1.0.0", json!([])).to_string();
    let options = Push { mode: PushMode::Update, ..Push::default() };
    assert!(matches!(refused(registry.contracts().push(&update, options)).await, Error::NotFound { .. }));
    let run = Run { contract_id: nothing.into(), ..Run::default() };
    assert!(matches!(refused(registry.runs().create(run)).await, Error::NotFound { kind: "contract", .. }));
    assert!(matches!(refused(registry.issues().resolve(nothing, Resolution::Fixed, "")).await, Error::NotFound { .. }));
}

async fn invalid_input_is_reported_and_changes_nothing(registry: &Registry) {
    let id = unique("wrong");
    let contracts = registry.contracts();
    let good = contract(&id, "1.0.0", json!([number()]));
    let with = |name: &str, value: Value| {
        let mut contract = good.clone();
        contract[name] = value;
        contract.to_string()
    };
    for (text, expected) in [
        ("[".to_owned(), "must be YAML or JSON"),
        (with("kind", "Contract".into()), "kind"),
        (with("colour", "red".into()), "colour"),
        (with("version", "one".into()), "three numbers"),
        (with("status", "retired".into()), "proposed, draft, active or deprecated"),
        (with("schema", json!([{"name": "a"}, {"name": "a"}])), "twice"),
        (with("id", "".into()), "_id"),
        ("x".repeat(2 << 20), "at most"),
    ] {
        let error = refused(contracts.push(&text, Push::default())).await;
        assert!(
            matches!(&error, Error::InvalidArgument { .. }) && error.to_string().contains(expected),
            "{expected}: {error}"
        );
    }
    assert!(!contracts.exists(&id).await.unwrap());
    let none = refused(contracts.search("", ContractFilter::default(), 10)).await;
    assert!(matches!(&none, Error::InvalidArgument { field, .. } if field == "words"), "{none}");
}
