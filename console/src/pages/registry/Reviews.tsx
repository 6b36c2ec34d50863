// Reviews, which one of several reviewers decides, and requests for approval, to which all approvers must agree.

import type { ComponentChildren, JSX } from 'preact';
import { useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { shellQuote, time } from '../../format';
import { currentNode } from '../../shell/nodes';
import { useObservable } from '../../shell/observable';
import { useRead } from '../../shell/read';
import { hrefOf } from '../../shell/route';
import { act, get, list, type Approval, type Contract } from './items';
import { ContractLink, Status } from './labels';

const CARDS = 20;

/** Everything that waits for a decision. */
export function OpenReviews(): JSX.Element {
  const [decisions, setDecisions] = useState(0);
  const decided = (): void => setDecisions((before) => before + 1);
  const filter = { status: 'pending_review' };
  return (
    <>
      <h2>Waiting for a reviewer</h2>
      <Paged
        queryKey={[decisions]}
        fetcher={(cursor, call) => list('contracts', { filter, cursor, limit: CARDS }, call)}
      >
        {({ items }) =>
          items.length > 0 ? (
            items.map((contract) => <ReviewCard key={contract.id} contract={contract} onDone={decided} />)
          ) : (
            <Empty command="meshstore registry submit orders --to linus">No contract waits for a review.</Empty>
          )
        }
      </Paged>
      <h2>Waiting for all approvers</h2>
      <Approvals filter={{ status: 'pending' }} empty="No request for approval is open." />
    </>
  );
}

/** The last review of one contract, and all its requests for approval. */
export function ReviewsOf({ contract, onDone }: { contract: Contract; onDone: () => void }): JSX.Element {
  const isDraft = ['proposed', 'draft'].includes(contract.status);
  const command = isDraft ? `meshstore registry submit ${shellQuote(contract.id)} --to WHO` : undefined;
  return (
    <>
      {contract.review ? (
        <ReviewCard contract={contract} onDone={onDone} />
      ) : (
        <Empty command={command}>It has no review.</Empty>
      )}
      <h3>Requests for approval</h3>
      <Approvals filter={{ contract_id: contract.id }} empty="Nobody has asked for an approval." onDone={onDone} />
    </>
  );
}

function Quote({ children }: { children: string }): JSX.Element | null {
  return children ? <blockquote class="registry-quote">{children}</blockquote> : null;
}

function ChangesLink({ id }: { id: string }): JSX.Element {
  return (
    <p>
      <a href={hrefOf(['registry', 'contracts', id, 'versions'])}>See what has changed</a>
    </p>
  );
}

function ReviewCard({ contract, onDone }: { contract: Contract; onDone: () => void }): JSX.Element | null {
  const { id, name, version, review } = contract;
  if (!review) return null;
  const isOpen = contract.status === 'pending_review';
  const reviewed = isOpen ? version : review.version;
  const verdict = review.approved ? 'approved' : 'rejected';
  const send = (approves: boolean, feedback: string, by: string): Promise<unknown> =>
    act('contracts', id, { [approves ? 'approve' : 'reject']: { version, feedback } }, by);
  return (
    <article class="card registry-card" aria-label={`Review of ${name || id}`}>
      <div class="row apart">
        <div class="row">
          <h3>
            <ContractLink id={id} name={name} /> {reviewed}
          </h3>
          <Status status={isOpen ? 'pending' : review.decided_by ? verdict : 'withdrawn'} />
        </div>
        {isOpen && (
          <Decide
            key={version}
            subject={`${name || id} ${version}`}
            deciders={review.reviewers}
            send={send}
            onDone={onDone}
          >
            The contract becomes active.
          </Decide>
        )}
      </div>
      {reviewed !== version && (
        <p class="quiet">
          {reviewed ? `Version ${version} has no review.` : 'This review does not record its version.'}
        </p>
      )}
      <p>
        {review.submitted_by} asked {review.reviewers.join(' or ')}{' '}
        <span class="quiet">on {time(review.submitted_at_ms)}</span>
      </p>
      <Quote>{review.message}</Quote>
      {review.rejected_by && <p>{review.rejected_by} has rejected it before.</p>}
      {review.decided_by && (
        <p>
          {review.decided_by} {verdict} it <span class="quiet">on {time(review.decided_at_ms)}</span>
        </p>
      )}
      <Quote>{review.feedback}</Quote>
      {isOpen && <ChangesLink id={id} />}
    </article>
  );
}

function Approvals({ filter, empty, onDone }: { filter: object; empty: string; onDone?: () => void }): JSX.Element {
  return (
    <Paged queryKey={[filter]} fetcher={(cursor, call) => list('approvals', { filter, cursor, limit: CARDS }, call)}>
      {({ items }, restart) => {
        const decided = (): void => {
          restart();
          onDone?.();
        };
        if (items.length === 0) return <Empty>{empty}</Empty>;
        return items.map((request) => <ApprovalCard key={request.id} request={request} onDone={decided} />);
      }}
    </Paged>
  );
}

function ApprovalCard({ request, onDone }: { request: Approval; onDone: () => void }): JSX.Element {
  const { id, contract_id: contract, contract_version: version, status, approvers, approvals, rejections } = request;
  const isPending = status === 'pending';
  const current = useRead(
    async (call) => (isPending ? (await get('contracts', contract, call)).version : undefined),
    [id, isPending],
  ).value;
  const isOutdated = Boolean(version && current && version !== current);
  const awaited = approvers.filter((name) => !approvals.some(({ approver }) => approver === name));
  const decisions = [
    ...approvals.map(({ approver, comments }) => [`${approver} approved it`, comments] as const),
    ...rejections.map(({ rejector, reason }) => [`${rejector} rejected it`, reason] as const),
  ];
  const send = (approves: boolean, comment: string, by: string): Promise<unknown> =>
    act('approvals', id, approves ? { approve: { comments: comment } } : { reject: { reason: comment } }, by);
  return (
    <article class="card registry-card" aria-label={`Approval of ${contract}`}>
      <div class="row apart">
        <div class="row">
          <h3>
            <ContractLink id={contract} /> {version}
          </h3>
          <Status status={isOutdated ? 'outdated' : status} />
        </div>
        {isPending && (
          <Decide
            subject={version ? `${contract} ${version}` : contract}
            deciders={isOutdated ? approvers : awaited}
            isOutdated={isOutdated}
            send={send}
            onDone={onDone}
          >
            The contract becomes active when all have approved it.
          </Decide>
        )}
      </div>
      <p>
        {request.requested_by} asked {approvers.join(' and ')}{' '}
        <span class="quiet">on {time(request.created_at_ms)}</span>
      </p>
      <Quote>{request.notes}</Quote>
      {decisions.map(([summary, comment], index) => (
        <div key={index}>
          <p>{summary}</p>
          <Quote>{comment}</Quote>
        </div>
      ))}
      {isOutdated && <p class="quiet">The contract is at version {current} now, which needs a request of its own.</p>}
      {isPending && !isOutdated && (
        <>
          <p class="quiet">Waiting for {awaited.join(' and ')}.</p>
          <ChangesLink id={contract} />
        </>
      )}
    </article>
  );
}

interface DecideProps {
  subject: string;
  deciders: string[];
  /** Whether the contract has a newer version, so that the request can only be rejected. */
  isOutdated?: boolean;
  /** `by` is empty if the node authenticates its callers. */
  send: (approves: boolean, comment: string, by: string) => Promise<unknown>;
  onDone: () => void;
  /** What an approval leads to. */
  children: ComponentChildren;
}

function Decide({ subject, deciders, isOutdated, send, onDone, children }: DecideProps): JSX.Element {
  const senderFor = (approves: boolean) => (fields: FormData) =>
    send(approves, String(fields.get('comment')).trim(), String(fields.get('by') ?? '').trim());
  const name = !useObservable(currentNode)?.authenticates && (
    <label>
      Your name
      <input name="by" placeholder={deciders.join(' or ')} required />
    </label>
  );
  return (
    <div class="row">
      {!isOutdated && (
        <ChangeButton label="Approve" title={`Approve ${subject}?`} send={senderFor(true)} onDone={onDone}>
          <p>{children}</p>
          {name}
          <label>
            Comment (optional)
            <textarea name="comment" rows={3} />
          </label>
        </ChangeButton>
      )}
      <ChangeButton label="Reject" title={`Reject ${subject}?`} isDangerous send={senderFor(false)} onDone={onDone}>
        <p>
          {isOutdated
            ? 'This closes the request, and does not affect the current version.'
            : 'A draft that was rejected needs another approval to become active.'}
        </p>
        {name}
        <label>
          Reason
          <textarea name="comment" rows={3} required />
        </label>
      </ChangeButton>
    </div>
  );
}
