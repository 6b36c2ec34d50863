// The arguments and results of calls for documents.

import type { Abortable, Sort } from './types.js';

/** A document as it is stored: it always has an id. */
export type Stored<T> = T & { _id: string };

type ValueOrItem<V> = V extends readonly (infer Item)[] ? Item | V : V;
type Pattern<V> = V extends string | readonly string[] ? RegExp : never;

/** What `distinct` returns for a field. Each element of a list counts as a value. */
export type DistinctValue<T, Field> = Field extends keyof T
  ? Exclude<ValueOrItem<T[Field]>, readonly unknown[] | undefined>
  : unknown;

/** Conditions on a field of the type `V`. */
export type Comparison<V> = { [Name in '$eq' | '$ne' | '$gt' | '$gte' | '$lt' | '$lte']?: ValueOrItem<V> | null } & {
  [Name in '$in' | '$nin' | '$all']?: readonly (ValueOrItem<V> | Pattern<V> | null)[];
} & {
  $exists?: boolean;
  $type?: string | readonly string[];
  $mod?: readonly [number, number];
  $regex?: string;
  $options?: string;
  $size?: number;
  $startsWith?: string;
  $contains?: unknown;
  $elemMatch?: object;
  $not?: Comparison<V> | Pattern<V>;
};

/** Paths into members, like `address.city`. Their types are not checked. */
type Paths = { [path: `${string}.${string}`]: unknown };

/** Selects documents; `{}` selects all. */
export type DocumentFilter<T> = Paths & {
  [Field in keyof Stored<T>]?:
    ValueOrItem<Stored<T>[Field]> | Pattern<Stored<T>[Field]> | Comparison<Stored<T>[Field]> | null;
} & { [Name in '$and' | '$or' | '$nor']?: readonly DocumentFilter<T>[] } & {
  $not?: DocumentFilter<T>;
  $text?: { $search: string };
  $comment?: string;
};

type Fields<T, V> = Paths & { [Field in keyof T]?: V };

/** Either new values of fields, or operators. */
export type Update<T> =
  | (Partial<T> & Paths)
  | ({ [Name in '$set' | '$setOnInsert' | '$min' | '$max']?: Partial<T> & Paths } & {
      [Name in '$inc' | '$mul' | '$pop']?: Fields<T, number | bigint>;
    } & {
      [Name in '$unset' | '$rename' | '$currentDate' | '$push' | '$addToSet' | '$pull' | '$pullAll']?: Fields<
        T,
        unknown
      >;
    });

/** A stage of an aggregation pipeline. */
export type Stage =
  | { $match: object }
  | { $group: { _id: unknown; [field: string]: unknown } }
  | { $sort: Readonly<Record<string, 1 | -1>> }
  | { $limit: number }
  | { $skip: number }
  | { $project: object }
  | { $unwind: string | { path: string; preserveNullAndEmptyArrays?: boolean; includeArrayIndex?: string } }
  | { $count: string };

export interface DocumentEntry<T> {
  document: Stored<T>;
  /** The revision that last wrote the document, for `ifRevision`. */
  revision: bigint;
  version: number;
  createdAt: Date;
  updatedAt: Date;
}

/** The fields to return, as `{ name: 1 }`, or those to leave out, as `{ password: 0 }`. `_id` stays unless it is left out. */
export type Projection<T, Given = unknown> = {
  readonly [Field in FieldOrPath<T>]?: 0 | 1 | boolean;
} & { readonly [Misspelled in string extends keyof Given ? never : Exclude<keyof Given, FieldOrPath<T>>]: never };

type FieldOrPath<T> = keyof Stored<T> | `${string}.${string}`;
type FieldsWith<P, Choice> = { [Field in keyof P]: P[Field] extends Choice ? Field : never }[keyof P];
type FirstName<Path> = Path extends `${infer Name}.${string}` ? Name : Path;
type Without<T, Names> = { [Field in keyof T as Exclude<Field, Names>]: T[Field] };

/** A document after the projection `P`. Only the first segment of a path is considered. */
type Projected<T, P> = [P] extends [undefined]
  ? Stored<T>
  : string extends keyof P
    ? Partial<Stored<T>>
    : Without<
        [FieldsWith<P, 1 | true>] extends [undefined]
          ? Stored<T>
          : Pick<Stored<T>, (FirstName<FieldsWith<P, 1 | true>> | '_id') & keyof Stored<T>>,
        FieldsWith<P, 0 | false>
      >;

/** A document that was found with the projection `P` and the relations `R`. */
export type Found<T, P, R extends string = never> = [R] extends [never]
  ? Projected<T, P>
  : Projected<T, P> & { _related: Record<R, unknown> };

export interface ProjectionOptions<P = undefined> extends Abortable {
  projection?: P;
}

export interface FindOptions<P = undefined, R extends string = never> extends ProjectionOptions<P> {
  /**
   * References to follow: a field, or `collection.field` for the documents that refer to the results. The related
   * documents appear in `_related`.
   */
  related?: readonly R[];
  sort?: Sort;
  /** Default: all. */
  limit?: number;
  skip?: number;
}

export interface FindAndUpdateOptions<P = undefined> extends ProjectionOptions<P>, Omit<UpdateOptions, 'limit'> {
  /** Decides which document is the first. Default: the order of the ids. */
  sort?: Sort;
  /** Returns the document as it was before the change. */
  before?: boolean;
}

export interface UpdateOptions extends ChangeOptions {
  /** Inserts a document if none matches, built from the filter's equality conditions with the update applied. */
  upsert?: boolean;
}

export interface ChangeOptions extends Abortable {
  /** Changes at most this many documents, in id order. Default: all. */
  limit?: number;
  /** Throws `ConditionFailed` unless every document was last modified at this revision. */
  ifRevision?: bigint;
}

export interface InBatchesOptions extends Abortable {
  /** Begins after this id, such as `details.after` of the error that ended an earlier call. */
  after?: string;
}

export interface Updated {
  revision: bigint;
  matched: number;
  modified: number;
  /** The id of the document that `upsert` has inserted. */
  upsertedId?: string;
}
