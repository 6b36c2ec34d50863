// The items of the registry, which the node sends as JSON, and the calls that read and change them.

import { LosslessNumber, parse } from 'lossless-json';

import { Registry } from '../../generated/meshstore/v1/registry_pb';
import { client } from '../../shell/api';

export interface Review {
  /** Empty if it was not recorded. */
  version: string;
  reviewers: string[];
  submitted_by: string;
  submitted_at_ms: number;
  message: string;
  decided_by: string;
  decided_at_ms: number;
  approved: boolean;
  feedback: string;
  rejected_by: string;
}

export interface Contract {
  id: string;
  name: string;
  version: string;
  status: string;
  owner: string;
  compatibility: string;
  review: Review | null;
  /** The earlier version with which reviewers compare this one; empty if there is none. */
  baseline: string;
  deprecation: { reason: string; replacement: string } | null;
  updated_at_ms: number;
  updated_by: string;
  /** List responses omit the document's schemas. */
  document: unknown;
}

export interface Hit {
  contract_id: string;
  contract_name: string;
  version: string;
  status: string;
}

export interface Detail {
  /** `schema.field`, or `schema.field (member)`. */
  field: string;
  from: unknown;
  to: unknown;
}

export interface FieldChange extends Detail {
  kind: string;
  breaking: boolean;
  hint: string;
}

export interface Difference {
  changes: FieldChange[];
  details: Detail[];
  sections: string[];
}

export interface Version {
  version: string;
  notes: string;
  is_breaking: boolean;
  created_at_ms: number;
  created_by: string;
  /** `null` in lists. */
  document: unknown;
}

export interface Approval {
  id: string;
  contract_id: string;
  contract_version?: string;
  requested_by: string;
  approvers: string[];
  notes: string;
  status: string;
  approvals: { approver: string; comments: string }[];
  rejections: { rejector: string; reason: string }[];
  created_at_ms: number;
}

interface Repositories {
  contracts: Contract;
  versions: Version;
  approvals: Approval;
}

export interface ItemPage<Item> {
  items: Item[];
  total: bigint;
  nextCursor: string;
}

type Call = { signal: AbortSignal };

/** Parses an item. Numbers that would not survive a round trip through a JavaScript number keep their text. */
function parseItem<Item>(json = 'null'): Item {
  const number = (text: string): unknown => (String(Number(text)) === text ? Number(text) : new LosslessNumber(text));
  return parse(json, null, number) as Item;
}

export async function get<Name extends keyof Repositories>(
  repository: Name,
  id: string,
  call: Call,
): Promise<Repositories[Name]> {
  return parseItem((await client(Registry).getRegistryItem({ repository, id }, call)).itemsJson[0]);
}

/** The newest items first. The cursor is the number of items to skip. */
export async function list<Name extends keyof Repositories>(
  repository: Name,
  { filter, cursor = '', limit = 50 }: { filter: object; cursor?: string; limit?: number },
  call: Call,
): Promise<ItemPage<Repositories[Name]>> {
  const request = { repository, filterJson: JSON.stringify(filter), offset: BigInt(cursor), limit };
  const { itemsJson, total } = await client(Registry).listRegistryItems(request, call);
  const end = request.offset + BigInt(itemsJson.length);
  const items = itemsJson.map((json) => parseItem<Repositories[Name]>(json));
  return { items, total, nextCursor: items.length > 0 && end < total ? String(end) : '' };
}

export async function search(
  words: string,
  { filter, limit }: { filter: object; limit: number },
  call: Call,
): Promise<Hit[]> {
  const { itemsJson } = await client(Registry).searchContracts(
    { words, filterJson: JSON.stringify(filter), limit },
    call,
  );
  return itemsJson.map((json) => parseItem<Hit>(json));
}

export async function difference(between: { id: string; from: string; to: string }, call: Call): Promise<Difference> {
  return parseItem((await client(Registry).diffContract(between, call)).itemsJson[0]);
}

export function act(repository: keyof Repositories, id: string, action: object, by: string): Promise<unknown> {
  return client(Registry).actOnRegistryItem({ repository, id, actionJson: JSON.stringify(action), by });
}
