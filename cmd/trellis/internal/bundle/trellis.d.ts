// Types of the "trellis" module. "trellis deploy" writes this file. Do not edit your copy.
//
// The DOM library declares more than the runtime has. The globals are those of the Minimum Common
// Web API (ECMA-429), without WebAssembly. fetch and timers work only in actions and endpoints.

/// <reference lib="es2023" />
/// <reference lib="dom" />
/// <reference lib="dom.iterable" />
/// <reference lib="dom.asynciterable" />

interface Uint8ArrayConstructor {
  fromHex(text: string): ReturnType<TextEncoder['encode']>
  fromBase64(text: string): ReturnType<TextEncoder['encode']>
}

interface Uint8Array {
  toHex(): string
  toBase64(): string
}

declare module 'trellis' {
  export type Properties = Record<string, any>
  /**
   * A stored entity. Outside actions and endpoints, `metadata` exists only if the read has computed
   * `expand` or `distance`, and holds nothing else.
   */
  export type Entity<T = Properties> = import('./trellis-client.js').Entity<T>
  /** An entity's name, its UUID or the entity itself. */
  export type Id = import('./trellis-client.js').Id
  /** An entity in any collection, or the result of `ref`. */
  export type Ref = import('./trellis-client.js').Ref
  export type New<T> = import('./trellis-client.js').New<T>
  /** A partial update. `null` removes a property. */
  export type Changes<T> = import('./trellis-client.js').Changes<T>
  export type Increments<T> = import('./trellis-client.js').Increments<T>
  export type Scalar = string | number | boolean | Date | { readonly uuid: string }

  export const ql: typeof import('./trellis-client.js').ql
  export const pattern: typeof import('./trellis-client.js').pattern
  /** Encodes an embedding for a property or for `near`. */
  export const vector: typeof import('./trellis-client.js').vector
  export const property: typeof import('./trellis-client.js').property

  /** A lazily executed query. It throws if the run has written to a collection that it reads. */
  export type Query<T extends object = Properties> = Omit<
    import('./trellis-client.js').Query<T>,
    'live' | 'liveCount'
  >

  /** The reading methods of a collection. `get` sees the run's own writes. */
  export type ReadonlyCollection<T extends object = Properties> = Query<T> &
    Pick<
      import('./trellis-client.js').Collection<T>,
      'name' | 'get' | 'find' | 'aggregate' | 'connected' | 'ref'
    >

  /**
   * A collection in a mutation. Writes are buffered and commit together. A duplicate name or a
   * schema violation fails the whole call at commit.
   */
  export interface Collection<T extends object = Properties> extends ReadonlyCollection<T> {
    create(entities: readonly New<T>[]): Promise<Entity<T>[]>
    create(entity: New<T>): Promise<Entity<T>>
    /** Changes the given properties. It throws if the entity does not exist. */
    update(
      id: Id,
      changes: Changes<T> | ((entity: Entity<T>) => Changes<T> | Promise<Changes<T>>),
    ): Promise<Entity<T>>
    /**
     * Updates an entity, or creates it if it does not exist. If `id` is a UUID, a new entity keeps
     * `created`, so `upsert(entity.uuid, entity)` after a `delete` moves an entity with its time.
     */
    upsert(id: Id, properties: Changes<T> & { created?: number }): Promise<Entity<T>>
    delete(id: Id): Promise<void>
    /**
     * Adds to numbers. It creates a missing name, but skips a missing UUID and logs a warning. Unless
     * the collection has a hook, it does not conflict with other changes of the entity.
     */
    add(id: Id, numbers: Increments<T>): Promise<void>
    connect(id: Id, verb: string, to: Ref): Promise<void>
    disconnect(id: Id, verb: string, to: Ref): Promise<void>
  }

  /** Teams in a mutation. Identify a team or a user by its UUID or by the object itself. */
  export interface Teams {
    /** Creates a team. `admin` defaults to `ctx.user`. */
    create(properties: { name: string } & Properties, options?: { admin?: Id }): Promise<Entity>
    /** Adds a member, or changes a member's role. */
    setMember(team: Id, user: Id, role: string): Promise<void>
    removeMember(team: Id, user: Id): Promise<void>
  }

  export interface Caller {
    /** The calling user, or `null` for guests and administrators. */
    readonly user: { readonly uuid: string; readonly username: string } | null
    /** Whether the caller is an administrator. */
    readonly admin: boolean
  }

  /** An email to one address. A line break in a header field throws. */
  export interface Email {
    to: string
    subject: string
    /** At least one of `text` and `html` is required. */
    text?: string
    html?: string
    replyTo?: string
  }

  /** Queues background work. In a mutation, the work is queued only if the mutation commits. */
  export interface Scheduler {
    /**
     * Queues a call of an exported mutation, which takes effect exactly once, or action, which runs
     * at least once. `at` is in milliseconds since the epoch and defaults to now.
     */
    schedule<F extends Definition<'mutation' | 'action'>>(
      fn: F,
      args: Parameters<NonNullable<F['signature']>>[0],
      options?: { at?: number },
    ): Promise<void>
    sendEmail(email: Email): Promise<void>
  }

  /** In a project, the command line adds the property `collections` from trellis-app.d.ts. */
  export interface Project {}
  /** The entity type of each collection in trellis.yaml. */
  export type Collections = Project extends { collections: infer C } ? C : {}
  /** Any name, or only a declared one if `autoCreateCollections` is false. */
  export type CollectionName = import('./trellis-client.js').CollectionName<Collections>

  export interface QueryContext extends Caller {
    collection<N extends keyof Collections & string>(name: N): ReadonlyCollection<Collections[N]>
    collection<T extends object = Properties>(name: CollectionName): ReadonlyCollection<T>
  }

  export interface MutationContext extends Caller, Scheduler {
    collection<N extends keyof Collections & string>(name: N): Collection<Collections[N]>
    collection<T extends object = Properties>(name: CollectionName): Collection<T>
    readonly teams: Teams
  }

  /** The context of an action or an endpoint. */
  export interface ActionContext extends Caller, Scheduler {
    /** An ID that is the same for all attempts of a scheduled call or of an idempotency key. */
    readonly id: string
    /** The values from `trellis secrets set`, by name. */
    readonly secrets: Readonly<Record<string, string>>
    /**
     * The client, with an administrator's rights. Each request is a separate transaction. Its
     * `call` runs only queries and mutations.
     */
    readonly app: Pick<
      import('./trellis-client.js').App<Collections>,
      'collection' | 'users' | 'teams' | 'batch' | 'call' | 'notify' | 'request' | 'newUuid'
    >
    /** The same as `app.collection`. */
    readonly collection: ActionContext['app']['collection']
  }

  /** The context of an endpoint. */
  export interface EndpointContext extends ActionContext {
    /** Returns the user of an access token, or `null` if the token is missing or invalid. */
    authenticate(
      token: string | null | undefined,
    ): Promise<{ uuid: string; username: string; anonymous: boolean } | null>
    /**
     * Returns a new client with the rights of a token's user, or of a guest. Its requests have the
     * caller's address, so use it to sign users up, in and out.
     */
    client(
      token?: string | null,
    ): Omit<
      import('./trellis-client.js').App<Collections>,
      'live' | 'signInWithPasskey' | 'signInWithRedirect' | 'finishSignIn'
    >
  }

  export interface EndpointOptions extends AccessOptions {
    /** Paths on the application's site: `'/feed.xml'`, `'/api/*'` or `['/*', '!/assets/*']`. */
    path?: string | readonly string[]
  }
  export interface AccessOptions {
    /** The permitted callers or role names. By default, only administrators may call. */
    allow?: 'anyone' | 'users' | readonly string[]
  }
  export interface QueryOptions extends AccessOptions {
    /** A JSON Schema that the arguments must match. */
    args?: object
  }
  /** The options of a mutation or an action. */
  export interface Options extends QueryOptions {
    /** A crontab schedule, such as `'0 3 * * *'` (UTC) or `'CRON_TZ=Europe/Paris @daily'`. */
    cron?: string
  }

  /** A function. Export it from the index file; the export's name is the function's name. */
  export interface Definition<Kind extends string, Args = any, Result = unknown> {
    readonly kind: Kind
    /** Carries the argument and result types. It does not exist at run time. */
    readonly signature?: (args: Args) => Result
  }

  /** The code of a function. Arguments and results are JSON; `undefined` is returned as `null`. */
  export type Handler<Context, Args, Result> = (ctx: Context, args: Args) => Result

  /** Defines a function that reads one consistent snapshot. */
  export function query<A = any, R = unknown>(
    handler: Handler<QueryContext, A, R>,
  ): Definition<'query', A, Awaited<R>>
  export function query<A = any, R = unknown>(
    options: QueryOptions,
    handler: Handler<QueryContext, A, R>,
  ): Definition<'query', A, Awaited<R>>

  /** Defines a serializable transaction. After a conflict, the handler runs again. */
  export function mutation<A = any, R = unknown>(
    handler: Handler<MutationContext, A, R>,
  ): Definition<'mutation', A, Awaited<R>>
  export function mutation<A = any, R = unknown>(
    options: Options,
    handler: Handler<MutationContext, A, R>,
  ): Definition<'mutation', A, Awaited<R>>

  /** Defines a function with network access. It is not a transaction and must be idempotent. */
  export function action<A = any, R = unknown>(
    handler: Handler<ActionContext, A, R>,
  ): Definition<'action', A, Awaited<R>>
  export function action<A = any, R = unknown>(
    options: Options,
    handler: Handler<ActionContext, A, R>,
  ): Definition<'action', A, Awaited<R>>

  export type EndpointHandler = Handler<EndpointContext, Request, Response | Promise<Response>>

  /** Defines an action that handles raw HTTP requests at `/_functions/{name}` and below. */
  export function endpoint(handler: EndpointHandler): Definition<'endpoint'>
  export function endpoint(
    options: EndpointOptions,
    handler: EndpointHandler,
  ): Definition<'endpoint'>

  export interface Change<T = Properties> {
    /** The complete new version, or `null` for a delete. */
    readonly entity: Entity<T> | null
    /** The previous version, or `null` for a create. */
    readonly former: Entity<T> | null
  }

  /**
   * Defines a collection's hook, which runs before every write and cannot read other entities. It
   * returns a replacement, returns nothing to accept the write, or throws a `Rejection`. It cannot
   * change `name` or the properties that the server sets.
   */
  export function before<T extends object = Properties>(
    collection: CollectionName,
    hook: (write: Change<T> & Caller) => T | null | void | Promise<T | null | void>,
  ): Definition<'before'>

  /**
   * Defines a collection's trigger: a mutation that is queued once for each change, and runs in no
   * guaranteed order. A version above 256 KiB is reduced to `{ uuid, truncated: true }`.
   */
  export function after<T extends object = Properties>(
    collection: CollectionName,
    handler: Handler<MutationContext, Change<T & { readonly truncated?: true }>, unknown>,
  ): Definition<'after'>

  /** The context of a migration. It reads the old form, which trellis.yaml no longer describes. */
  export interface MigrationContext extends Caller {
    collection<T extends object = Properties>(name: string): ReadonlyCollection<T>
  }

  /** The next version of a migrated entity. It must keep its `uuid`, as in `{ ...entity }`. */
  export type Migrated = { readonly uuid: string; [property: string]: unknown } | void

  /**
   * The changes of a migration that has no handler. The names are those of top-level properties,
   * and all of them refer to the entity before the migration.
   */
  export interface MigrationEdits {
    /** The new name for each old name. An entity that has only the new name fails the migration. */
    rename?: Readonly<Record<string, string>>
    /** JSON values that every entity receives. They replace stored values. */
    set?: Readonly<Record<string, unknown>>
    remove?: readonly string[]
  }

  /**
   * Defines a data migration, which takes effect once for each entity of a collection. Migrations
   * are part of a deployment, run in the order of their declarations, and skip hooks and triggers.
   * Never rename one. This form runs no JavaScript, so it is several times faster than a handler.
   */
  export function migration(
    options: { collection: string } & MigrationEdits,
  ): Definition<'migration'>
  /**
   * Defines a data migration with a handler, which receives an entity in its old form. It returns
   * a replacement, or edits the entity and returns nothing. It can read the active data but cannot
   * write or schedule, because it runs again if a client changes the entity during the deployment.
   */
  export function migration<T extends object = Properties>(
    options: { collection: string },
    handler: Handler<MigrationContext, Entity<T>, Migrated | Promise<Migrated>>,
  ): Definition<'migration'>

  /** An expected failure. The caller gets status 400 with the reason and the message. */
  export class Rejection extends Error {
    constructor(reason: string, message?: string, options?: { property?: string })
    readonly reason: string
    /** The path of the invalid property, which the caller gets in the field `property`. */
    readonly property?: string
  }
}
