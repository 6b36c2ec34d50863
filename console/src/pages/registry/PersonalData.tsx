// Who uses personal data: the contracts that have some, their teams and roles, and the marked fields. Where the physical name of
// a schema is that of a collection in this cluster, the services that have a grant on it are shown, too.

import { Code, ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';

import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { pluralize } from '../../format';
import { Broker } from '../../generated/meshstore/v1/broker_pb';
import { allPages, client } from '../../shell/api';
import { hrefOf } from '../../shell/route';
import { Grantees } from '../grants/Collections';
import { fieldsOf, nameIn, rolesOf, schemasOf, teamOf, text, type Field } from './document';
import { get, list, type Contract } from './items';
import { ContractLink, Status } from './labels';
import { Facts } from './Overview';
import { isPersonal } from './pii';

/** The page size. It is small because list responses omit schemas, so each contract needs a separate call. */
const CARDS = 10;

type Call = { signal: AbortSignal };

function physicalName({ value }: Field): string {
  return text(value, 'physicalName');
}

/** The names of the collections that the user may see. */
async function collectionNames(call: Call): Promise<string[]> {
  try {
    return await allPages(async (cursor) => {
      const { collections, nextCursor } = await client(Broker).listCollections(
        { page: { cursor, limit: 1_000 } },
        call,
      );
      return { items: collections.map(({ name }) => name), nextCursor };
    });
  } catch (error) {
    if (ConnectError.from(error).code === Code.PermissionDenied) return [];
    throw error;
  }
}

async function withPersonalData(cursor: string, call: Call) {
  const { items, total, nextCursor } = await list(
    'contracts',
    { filter: { has_pii: true }, cursor, limit: CARDS },
    call,
  );
  const contracts = await Promise.all(items.map(({ id }) => get('contracts', id, call)));
  const mayBeHere = contracts.some(({ document }) =>
    schemasOf(document).some((one) => physicalName(one).includes('.')),
  );
  return { contracts, total, nextCursor, collections: mayBeHere ? await collectionNames(call) : [] };
}

export function PersonalData(): JSX.Element {
  return (
    <Paged queryKey={[]} fetcher={withPersonalData}>
      {({ contracts, total, collections }) =>
        total === 0n ? (
          <Empty>
            No contract has personal data. A field is marked with <code>classification: PII</code>, or with such a tag.
          </Empty>
        ) : (
          <>
            <p class="quiet">{pluralize(total, 'contract')} with personal data</p>
            {contracts.map((contract) => (
              <Card key={contract.id} contract={contract} collections={collections} />
            ))}
          </>
        )
      }
    </Paged>
  );
}

function Card({ contract, collections }: { contract: Contract; collections: string[] }): JSX.Element {
  const { id, name, status, owner, document } = contract;
  const marked = (schema: Field): string[] => {
    const fields = fieldsOf(schema).filter(({ value }) => isPersonal(value));
    const whole = isPersonal(document) || isPersonal(schema.value) ? ['the whole schema'] : [];
    return [...whole, ...fields.map((field) => nameIn(schema, field))];
  };
  const schemas = schemasOf(document).filter((schema) => marked(schema).length > 0);
  const isHere = (schema: Field): boolean => collections.includes(physicalName(schema));
  const columns: Column<Field>[] = [
    { title: 'Schema', cell: ({ fieldPath }) => fieldPath },
    { title: 'Personal data', cell: (schema) => <code>{marked(schema).join(', ')}</code> },
  ];
  if (schemas.some(isHere)) {
    columns.push({
      title: 'In this cluster',
      cell: (schema) => isHere(schema) && <Users collection={physicalName(schema)} />,
    });
  }
  return (
    <article class="card registry-card" aria-label={name || id}>
      <div class="row">
        <h2>
          <ContractLink id={id} name={name} />
        </h2>
        <Status status={status} />
      </div>
      <Facts
        facts={{
          Team: owner || 'none is named',
          Members: teamOf(document).join(', '),
          Access: rolesOf(document).join(', ') || 'no roles are named',
        }}
      />
      <Table label={`Personal data of ${name || id}`} columns={columns} rows={schemas} />
    </article>
  );
}

function Users({ collection }: { collection: string }): JSX.Element {
  return (
    <>
      <a href={hrefOf(['grants', 'collections', collection])}>{collection}</a>, shared with{' '}
      <Grantees collection={collection} />. <a href={hrefOf(['audit'], { collection })}>Who has used it?</a>
    </>
  );
}
