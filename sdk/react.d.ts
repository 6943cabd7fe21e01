// Generated from sdk/src by `make client`. Do not edit.
import type { Aggregate, App, Changes, Client, Collection, Entity, FileMetadata, FunctionArgs, FunctionName, FunctionResult, LiveStatus, New, PendingOptions, Query, SignOptions, TeamQuery } from './client.js';
import type { Connection, OfflineQueue, OfflineState } from './offline.js';
/** The result of `useUser`. */
export interface UserState<U> {
    /** The signed-in user, or `undefined`. */
    user: U | undefined;
    /** True during server-side rendering and hydration, and while an asynchronous store is read. */
    loading: boolean;
}
/** The results of a query. */
export interface QueryState<Row> {
    /** The results, or `undefined` until they first arrive. */
    data: Row[] | undefined;
    /** The reason why the results are missing or outdated. It is cleared when results arrive. */
    error: Error | undefined;
    /** True while the hook waits for results. */
    loading: boolean;
}
/**
 * Writes with optimistic updates. Each function changes `data` immediately and sends the write. If
 * the write fails, it rolls the change back and rejects with the error. Writes to the same entity
 * are sent in order.
 *
 * With offline support, the functions queue the write and resolve with a placeholder when it is
 * stored. `usePendingWrites` then reports rejections.
 */
export interface Mutations<T extends object> {
    /** Creates an entity with a UUID that the client generates, which requires `put` permission. */
    create(properties: New<T>, options?: PendingOptions<T>): Promise<Entity<T>>;
    update(entity: {
        readonly uuid: string;
    }, changes: Changes<T>): Promise<Entity<T>>;
    remove(entity: {
        readonly uuid: string;
    }): Promise<void>;
}
/** The options of `usePagedQuery`. */
export interface PagedQueryOptions {
    /** The number of entities on a page. The default is 20. */
    pageSize?: number;
    /** Whether to count all matching entities, for `total` and `pageCount`. */
    total?: boolean;
}
/** The result of `usePagedQuery`. */
export interface PagedQueryState<T extends object> extends QueryState<Entity<T>>, LiveStatus, Mutations<T> {
    /** The one-based number of the current page. It returns to 1 when the query changes. */
    page: number;
    setPage(page: number): void;
    hasPrevious: boolean;
    hasNext: boolean;
    /** The number of matching entities, if the option `total` is set. */
    total: number | undefined;
    /** The number of pages, which is at least 1, if the option `total` is set. */
    pageCount: number | undefined;
    /** Loads the current page again. */
    refresh(): void;
}
/** A query, or a falsy value to load nothing. */
export type Optional<Q> = Q | false | null | undefined;
/** Returns the signed-in user of an `App` or a `Management` client. */
export declare function useUser<U extends {
    uuid: string;
}>(client: Client<U>): UserState<U>;
/** Returns the connection state of the queue that `offline` has returned. */
export declare function useConnection(queue: OfflineQueue): Connection;
/** Returns the current user's pending and rejected writes, from all tabs. */
export declare function usePendingWrites(queue: OfflineQueue): Omit<OfflineState, 'connection'>;
/**
 * Subscribes to a query or an aggregate, like `live`. It subscribes again when the text of the query
 * or the signed-in user changes, and never returns the results of another query or user.
 */
export declare function useLiveQuery<T extends object>(query: Optional<Query<T>>): QueryState<Entity<T>> & LiveStatus & Mutations<T>;
export declare function useLiveQuery<Row extends object>(query: Optional<Aggregate<Row> | TeamQuery<Row>>): QueryState<Row> & LiveStatus;
/** The result of `useLiveFunction`. */
export interface FunctionState<Result> extends Omit<QueryState<never>, 'data'>, LiveStatus {
    /** The function's result, or `undefined` until it first arrives. */
    data: Result | undefined;
}
/**
 * Subscribes to a query function, like `App.live`. It subscribes again when the name, the JSON text
 * of the arguments or the signed-in user changes. A falsy name loads nothing.
 */
export declare function useLiveFunction<F, N extends FunctionName<F, 'query'>>(app: App<any, F>, name: Optional<N>, args: FunctionArgs<F, N>): FunctionState<FunctionResult<F, N>>;
/**
 * Loads one numbered page of a query at a time. While another page loads, `data` keeps the previous
 * page. The page is loaded again after each write through the hook.
 */
export declare function usePagedQuery<T extends object>(input: Optional<Query<T>>, { pageSize, total }?: PagedQueryOptions): PagedQueryState<T>;
/** The result of `useFileUrl`. */
export interface FileUrlState {
    /** The signed URL, or `undefined` while it loads, if access is denied, or if there is no file. */
    url: string | undefined;
    error: Error | undefined;
    loading: boolean;
}
/**
 * Returns a signed URL of an entity's file. It renews the URL before it expires, when the file or
 * the signed-in user changes, and after the client fails over to another node. Components that
 * render together share one request.
 *
 * A new URL restarts audio and video, so their default `ttl` is 24 hours. Prefer `playFile`, which
 * keeps the position.
 */
export declare function useFileUrl(collection: Collection<any>, entity: Optional<{
    readonly uuid: string;
    readonly 'file-metadata'?: FileMetadata;
}>, { thumb, download, ttl }?: SignOptions): FileUrlState;
