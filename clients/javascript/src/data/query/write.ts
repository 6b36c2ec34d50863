// What the builders of inserts, updates and deletes share: their table, and their result.

import type { Target, Written } from '../run/change.js';
import type { Session } from '../run/session.js';
import { definitionOf, type Table, type TableDefinition } from '../schema/table.js';
import { checkColumns, columnsOf } from './expression.js';
import { shapeOf, type Selected, type Selection, type Shape } from './selection.js';
import { Statement } from './statement.js';

/** The result of a write without `returning`. */
export interface WriteResult {
  /** How many rows of the table were written. */
  rowCount: number;
}

export type Returned<T extends Table, S> = (S extends undefined ? T['$inferSelect'] : Selected<S>)[];

export abstract class Write<Result> extends Statement<Result> {
  /** @internal */
  protected readonly table: TableDefinition;
  #returning: Shape | undefined;

  /** @internal */
  constructor(session: Session, table: Table) {
    super(session);
    this.table = definitionOf(table);
  }

  /** @internal */
  protected withReturning<Next>(selection: Selection = this.table.byProperty): Next {
    const shape = shapeOf(selection, 'returning');
    checkColumns(shape.expressions, [this.table]);
    this.#returning = shape;
    return this as unknown as Next;
  }

  /** @internal */
  protected compile(): (session: Session) => Promise<unknown> {
    const shape = this.#returning;
    const write = this.compileWrite({ table: this.table, returning: shape && columnsOf(shape.expressions) });
    return async (session) => {
      const { rowCount, rows = [] } = await write(session);
      return shape ? rows.map(shape.resultOf) : { rowCount };
    };
  }

  /** @internal */
  protected abstract compileWrite(target: Target): (session: Session) => Promise<Written>;
}
