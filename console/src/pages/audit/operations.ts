// The audited operations, and the rule that each needs. The audit log records that a call was denied, but not why: the
// reason is inferred here from the principal, the operation and its target.

import type { AuditedOperation } from '../../generated/meshstore/v1/audit_pb';

export const WRITE_OPERATIONS: Record<string, string[]> = {
  Documents: ['insert', 'update', 'find-and-update', 'replace', 'delete', 'retention'],
  Collections: ['declare', 'drop', 'swap', 'apply-manifest', 'set-retention', 'clear-retention'],
  Access: ['grant', 'revoke', 'decide-request'],
  Permissions: ['grant-rule', 'revoke-rule', 'put-role', 'delete-role', 'put-quota', 'delete-quota'],
  Users: ['put-user', 'delete-user', 'enable-auth', 'disable-auth'],
  History: ['keep-history', 'drop-history', 'compact-history', 'erase'],
  Topology: ['change-topology'],
  Migrations: ['migrate', 'undo-migration', 'steer-migration'],
  Registry: ['push', 'create', 'act', 'configure', 'rebuild'],
  etcd: ['etcd-put', 'etcd-delete', 'etcd-txn', 'etcd-import'],
};

export const OTHER_OPERATIONS: Record<string, string[]> = {
  'Reads of documents': [
    'get',
    'find',
    'count',
    'distinct',
    'aggregate',
    'watch',
    'validate',
    'list-archives',
    'read-archive',
  ],
  'Reads of collections': ['show', 'list-collections', 'list-sizes', 'show-retention', 'list-migrations'],
  'Reads of history': ['show-history', 'list-changes'],
  'Reads of access': ['list-grants', 'list-requests'],
  'Reads of the registry': ['search', 'diff', 'statistics'],
  'Reads of etcd': ['etcd-range'],
  Identities: ['authenticate'],
  'The trail itself': ['left-out', 'unreadable'],
};

export function isChange(operation: string): boolean {
  return Object.values(WRITE_OPERATIONS).some((names) => names.includes(operation));
}

export interface Reason {
  /** The rule that the call needed. */
  needed?: string;
  /** Another possible cause of the refusal. */
  remark?: string;
}

const WRITES = ['insert', 'update', 'find-and-update', 'replace', 'delete', 'push', 'create', 'act'];
const ADMINISTERING_READS = ['validate', 'list-archives', 'read-archive'];
const LISTS = ['list-collections', 'list-sizes', 'list-requests'];

function collectionsOf(service: string): string {
  return service ? `collection:${service}.*` : 'collection';
}

/** The resource of a granted rule; `*` for a role, and for a record that was truncated. */
function grantedResource(filter: string): string {
  try {
    const [permission, ...resource] = (JSON.parse(filter) as { granted: string }).granted.split(' ');
    return permission === 'role' ? '*' : resource.join(' ');
  } catch {
    return '*';
  }
}

export function reasonOf({ operation, principal, service, collection, filter }: AuditedOperation): Reason {
  const needsAdmin = isChange(operation) || ADMINISTERING_READS.includes(operation);
  const permission = WRITES.includes(operation) ? 'write' : needsAdmin ? 'admin' : 'read';
  if (operation === 'left-out') return { remark: 'There were too many refusals to record each.' };
  if (operation.endsWith('-rule')) return { needed: `admin ${grantedResource(filter)}` };
  if (operation === 'erase' || /-(role|user|auth)$/.test(operation)) return { needed: 'admin *' };
  if (operation.startsWith('etcd-')) return { remark: 'It needs a permission for each key that it names.' };
  if (operation === 'change-topology') return { needed: 'write topology' };
  if (operation.endsWith('-quota')) return { needed: 'admin policy' };
  if (operation.includes('migrat')) return { needed: `${permission} ${collectionsOf(service)}` };
  if (collection.startsWith('registry.') && operation !== 'watch') {
    const remark = operation === 'act' ? 'Only its reviewers may decide a review.' : undefined;
    return { needed: `${permission} registry`, remark };
  }
  if (service && principal !== `service/${service}`) {
    if (principal.startsWith('service/')) return { remark: 'A service cannot act as another.' };
    const remark = collection && !collection.startsWith(`${service}.`) ? `${service} needs a grant, too.` : undefined;
    return { needed: `admin ${collectionsOf(service)}`, remark };
  }
  if (LISTS.includes(operation)) return { needed: `read ${collectionsOf(filter)}` };
  if (operation === 'swap') return { needed: `admin ${collectionsOf(collection.split('.')[0] ?? '')}` };
  return { needed: `${permission} ${collection ? `collection:${collection}` : collectionsOf(service)}` };
}
