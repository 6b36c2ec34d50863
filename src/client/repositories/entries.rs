//! The repositories for everything except contracts (validations, runs, issues, comments, approvals), built on the registry's
//! calls.

use meshstore_api::Result;
use serde_json::{Map, Value};

use super::{
    ApprovalAction, ApprovalFilter, ApprovalRepository, ApprovalRequest, Command, Comment, CommentAction,
    CommentFilter, CommentRepository, Issue, IssueAction, IssueFilter, IssueRepository, Part, Question, Registry,
    Repository, Resolution, Run, RunAction, RunFilter, RunRepository, RunStatus, Statistics, ValidationFilter,
    ValidationRecord, ValidationRecordRepository, none_if_not_found,
};
use crate::storage::async_trait;

#[async_trait]
impl ValidationRecordRepository for Registry {
    async fn record(&self, record: ValidationRecord) -> Result<ValidationRecord> {
        self.create(Repository::Validations, &record).await
    }

    async fn list(&self, filter: ValidationFilter, part: Part) -> Result<(Vec<ValidationRecord>, u64)> {
        Registry::list(self, Repository::Validations, &filter, part).await
    }

    async fn get_stats(&self, contract_id: &str, days: u32) -> Result<Statistics> {
        self.fetch_one(Question::Statistics { contract_id: contract_id.into(), days }).await
    }
}

#[async_trait]
impl RunRepository for Registry {
    async fn create(&self, run: Run) -> Result<Run> {
        Registry::create(self, Repository::Runs, &run).await
    }

    async fn get(&self, id: &str) -> Result<Option<Run>> {
        Registry::get(self, Repository::Runs, id).await
    }

    async fn update_status(&self, id: &str, status: RunStatus, result: Option<Value>) -> Result<Run> {
        self.act(Repository::Runs, id, &RunAction::SetStatus { status, result }).await
    }

    async fn list(&self, filter: RunFilter, part: Part) -> Result<(Vec<Run>, u64)> {
        Registry::list(self, Repository::Runs, &filter, part).await
    }
}

#[async_trait]
impl IssueRepository for Registry {
    async fn create(&self, issue: Issue) -> Result<Issue> {
        Registry::create(self, Repository::Issues, &issue).await
    }

    async fn get(&self, id: &str) -> Result<Option<Issue>> {
        Registry::get(self, Repository::Issues, id).await
    }

    async fn update(&self, id: &str, members: Map<String, Value>) -> Result<Issue> {
        self.act(Repository::Issues, id, &IssueAction::Update(members)).await
    }

    async fn resolve(&self, id: &str, resolution: Resolution, notes: &str) -> Result<Issue> {
        self.act(Repository::Issues, id, &IssueAction::Resolve { resolution, notes: notes.into() }).await
    }

    async fn list(&self, filter: IssueFilter, part: Part) -> Result<(Vec<Issue>, u64)> {
        Registry::list(self, Repository::Issues, &filter, part).await
    }
}

#[async_trait]
impl CommentRepository for Registry {
    async fn create(&self, comment: Comment) -> Result<Comment> {
        Registry::create(self, Repository::Comments, &comment).await
    }

    async fn get(&self, id: &str) -> Result<Option<Comment>> {
        Registry::get(self, Repository::Comments, id).await
    }

    async fn update(&self, id: &str, content: &str) -> Result<Comment> {
        self.act(Repository::Comments, id, &CommentAction::Update { content: content.into() }).await
    }

    async fn delete(&self, id: &str) -> Result<bool> {
        let delete = Command::Delete { repository: Repository::Comments, id: id.into() };
        Ok(none_if_not_found(self.execute::<Value>(delete).await)?.is_some())
    }

    async fn list(&self, filter: CommentFilter, part: Part) -> Result<(Vec<Comment>, u64)> {
        Registry::list(self, Repository::Comments, &filter, part).await
    }

    async fn add_reaction(&self, id: &str, reaction: &str) -> Result<Comment> {
        self.act(Repository::Comments, id, &CommentAction::React { reaction: reaction.into() }).await
    }
}

#[async_trait]
impl ApprovalRepository for Registry {
    async fn create_request(&self, contract_id: &str, approvers: Vec<String>, notes: &str) -> Result<ApprovalRequest> {
        let contract_id = contract_id.into();
        let notes = notes.into();
        let request = ApprovalRequest { contract_id, approvers, notes, ..ApprovalRequest::default() };
        self.create(Repository::Approvals, &request).await
    }

    async fn get_request(&self, id: &str) -> Result<Option<ApprovalRequest>> {
        self.get(Repository::Approvals, id).await
    }

    async fn approve(&self, id: &str, comments: &str) -> Result<ApprovalRequest> {
        self.act(Repository::Approvals, id, &ApprovalAction::Approve { comments: comments.into() }).await
    }

    async fn reject(&self, id: &str, reason: &str) -> Result<ApprovalRequest> {
        self.act(Repository::Approvals, id, &ApprovalAction::Reject { reason: reason.into() }).await
    }

    async fn list(&self, filter: ApprovalFilter, part: Part) -> Result<(Vec<ApprovalRequest>, u64)> {
        Registry::list(self, Repository::Approvals, &filter, part).await
    }
}
