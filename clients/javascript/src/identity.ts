// The caller's identity in a cluster.

import { refused } from './errors.js';
import { Policy } from './generated/meshstore/v1/policy_pb.js';
import type { Scope } from './scope.js';

export interface Identity {
  /** Such as `service/cart`, `person/ada` or `anonymous`. */
  principal: string;
  /** The authentication method: `none`, `certificate`, `spiffe`, `token`, `jwt` or `password`. */
  method: string;
  /** The issuer of your JWT, or your trust domain. */
  issuer?: string;
  /** Your SPIFFE ID, the claim that the rule has matched, or the id of your token. */
  subject?: string;
  /** The rule in `cluster.toml` that yields the principal. */
  rule?: string;
  expiresAt?: Date;
  /** The groups in your JWT. */
  groups: string[];
  /**
   * Set if your JWT has a reference instead of its groups, as issuers send when there are too many. The groups then grant no
   * roles.
   */
  groupsOmitted?: true;
  /** The roles that `cluster.toml` gives to these groups. */
  roles: string[];
  /** Your permissions, each with the grant or role that confers it and its grantee. */
  held: { rule: string; through: string; to: string }[];
}

export async function identityOf(scope: Scope): Promise<Identity> {
  if (scope.connection.backend.name !== 'cluster') throw refused('only a cluster identifies its callers');
  const { principal, method, issuer, subject, rule, expiresAtMs, groups, groupsOmitted, roles, held } =
    await scope.call(Policy.method.whoAmI, {});
  return {
    principal,
    method,
    ...(issuer && { issuer }),
    ...(subject && { subject }),
    ...(rule && { rule }),
    ...(expiresAtMs !== undefined && { expiresAt: new Date(Number(expiresAtMs)) }),
    groups,
    ...(groupsOmitted && { groupsOmitted }),
    roles,
    held: held.map((each) => ({ rule: each.rule, through: each.through, to: each.to })),
  };
}
