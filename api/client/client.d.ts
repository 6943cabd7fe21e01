// Made of api/client/src by `make client`.
/** What an error is about, as a program compares it. Servers may answer with others. */
declare type ErrorCode = 'illegal_argument' | 'json_parse' | 'json_mapping' | 'null_argument' | 'not_supported' | 'not_acceptable' | 'request_too_large' | 'uri_too_long' | 'headers_too_long' | 'request_timeout' | 'bad_request' | 'not_found' | 'not_allowed' | 'not_implemented' | 'query_parse' | 'query_token' | 'too_many_direct_entities' | 'query_too_costly' | 'too_many_requests' | 'idempotency_key_reused' | 'unsupported_rest_operation' | 'unsupported_service_operation' | 'entity_not_found' | 'service_resource_not_found' | 'duplicate_unique_property_exists' | 'required_property_not_found' | 'property_type_conversion' | 'unexpected_entity_type' | 'entity_too_large' | 'forbidden_service_operation' | 'precondition_failed' | 'connection' | 'organization_application_not_found' | 'management' | 'application_already_exists' | 'conflict' | 'unable_to_leave_organization' | 'unauthorized' | 'expired_token' | 'auth_bad_access_token' | 'auth_invalid' | 'authentication' | 'auth_invalid_credentials' | 'invalid_client' | 'invalid_grant' | 'invalid_request' | 'unauthorized_client' | 'auth_invalid_username_or_password' | 'error_password_policy_violation' | 'recently_used_password' | 'no_quorum' | 'overloaded' | 'disk_full' | 'timeout' | 'not_here' | 'stopping' | 'corrupt' | 'uncaught' | 'no_answer' | (string & {});
/** What all errors of the server, and of the way to it, have in common. The message says what is wrong. */
declare class TrellisError extends Error {
    readonly code: ErrorCode;
    /** The HTTP status; 0: there was no answer. */
    readonly status: number;
    /** Of a batch: which operation was refused, from 0. */
    readonly operation?: number | undefined;
    /** After how many seconds the server wants to be asked again. */
    readonly retryAfter: number;
    constructor(code: ErrorCode, message: string, 
    /** The HTTP status; 0: there was no answer. */
    status?: number, 
    /** Of a batch: which operation was refused, from 0. */
    operation?: number | undefined, 
    /** After how many seconds the server wants to be asked again. */
    retryAfter?: number, options?: {
        cause?: unknown;
    });
}
/** The request is wrong, and will be whenever it is sent. */
declare class InvalidError extends TrellisError {
}
/** There is no such thing, or none that the caller may see. */
declare class NotFoundError extends TrellisError {
}
/** A name, username or address is taken. */
declare class DuplicateError extends TrellisError {
}
/** Somebody else was faster: a condition of the write does not hold, and nothing has changed. */
declare class ChangedError extends TrellisError {
}
/** The name or password is wrong, or the user may not sign in. */
declare class SignInError extends TrellisError {
}
/** The caller may not do that. */
declare class NotAllowedError extends TrellisError {
}
/** The user is signed out: his token has expired or was revoked. */
declare class SignedOutError extends NotAllowedError {
}
/** Too many requests, and waiting would have taken too long. */
declare class TooManyRequestsError extends TrellisError {
}
/** No server could answer in time. It is not known whether a write has happened. */
declare class UnavailableError extends TrellisError {
}
/** How far a file is on its way. */
declare interface Progress {
    /** Bytes so far. */
    loaded: number;
    /** Bytes in all; undefined if nobody knows. */
    total: number | undefined;
}
/** What every method takes last. */
declare interface RequestOptions {
    /** Ends the request. */
    signal?: AbortSignal;
    /**
     * Makes a write happen once, however often it is sent within 24 hours. The client makes one for each write. Give your own if
     * the write may be sent again after the page was closed: `'order-' + order.id`.
     */
    idempotencyKey?: string;
}
/** What a query can compare with. Dates are compared as `created` and `modified` are: in ms. */
declare type Value = string | number | bigint | boolean | Date | Ql | Pattern;
/** A part of a query, in which all values are quoted. Make one with `ql`. */
declare class Ql {
    readonly text: string;
    protected readonly kind: 'query';
    toString(): string;
}
/** A text in which `*` stands for any characters. Make one with `pattern`. */
declare class Pattern {
    readonly text: string;
    protected readonly kind: 'pattern';
}
/** Lets `*` stand for any characters: ``items.find`name = ${pattern(begin + '*')}` ``. Anywhere else it is a star. */
declare function pattern(text: string): Pattern;
/**
 * A query, or a part of one, whose values are quoted: ``ql`price < ${5} and name = ${name}` ``. A part can be a value of another:
 * ``ql`${open} order by price` ``.
 */
declare function ql(strings: TemplateStringsArray, ...values: Value[]): Ql;
/** Where a sign-in is kept. `localStorage` and `sessionStorage` are such stores. */
declare interface Store {
    getItem(key: string): string | null;
    setItem(key: string, value: string): void;
    removeItem(key: string): void;
}
declare interface Options {
    /** Further addresses of the same servers, such as `https://n2.example.com`. They are asked when the first does not answer. */
    nodes?: string[];
    /** Where the sign-in is kept: `localStorage` in browsers, elsewhere the memory. */
    store?: Store;
    /** A token that is there already, or a function that returns it. */
    token?: string | (() => string | undefined);
    /** How long a request is tried, in ms; 20,000 if it is missing. */
    patience?: number;
    fetch?: typeof fetch;
}
/** What `signInWithRedirect` needs. */
declare interface Redirect {
    /** The `client_id` that `GET /{org}/{app}/credentials` shows to administrators. */
    client: string;
    /** Goes straight to a provider that the application has, such as `google`. */
    provider?: string;
    /** Where the browser comes back to: this page if it is missing. The application lists it among its `redirect_uris`. */
    returnTo?: string;
}
/** What an application and the management have in common: somebody signs in, and requests are sent in his name. */
declare abstract class Client<U extends {
    uuid: string;
}> {
    #private;
    /** Who is signed in; undefined: nobody. */
    get user(): U | undefined;
    /** The access token of requests; undefined: they have none. */
    get token(): string | undefined;
    /** Calls back now, and whenever somebody signs in or out, in other tabs, too. Returns what ends that. */
    onAuthChange(callback: (user: U | undefined) => void): () => void;
    /** Signs in with a username, or an e-mail address, and a password. */
    signIn(username: string, password: string): Promise<U>;
    /**
     * Signs in on the server's own page, where people can also use the providers of the application. The browser leaves this page,
     * and comes back to it: call `finishSignIn` there.
     */
    signInWithRedirect({ client, provider, returnTo }: Redirect): Promise<void>;
    /** Ends what `signInWithRedirect` has begun, if the browser has just come back. Call it when the page opens. Returns who is signed in. */
    finishSignIn(): Promise<U | undefined>;
    /** Takes a new token, and reads the user again. The client does so by itself when half of a token's time is over. */
    renew(): Promise<U | undefined>;
    /** Signs out: on this device at once, and the token ends on the server. */
    signOut(): Promise<void>;
    /**
     * Sends any request of the API, with the token, and sends it again if it must be. Returns the answer as it is.
     * `path` begins with a slash, below the application or `/management`.
     */
    request(method: string, path: string, body?: unknown, options?: RequestOptions & {
        query?: Record<string, string | number | undefined>;
    }): Promise<any>;
}
/** Properties of any kind, where you do not say which there are. */
declare type Properties = Record<string, any>;
/** An entity as the server has it: your properties, and its own. */
declare type Entity<T = Properties> = T & {
    readonly uuid: string;
    readonly type: string;
    /** In ms since the epoch, like `modified`. */
    readonly created: number;
    readonly modified: number;
    readonly metadata: {
        readonly etag: string;
        readonly path: string;
        readonly [name: string]: unknown;
    };
};
/** What an entity is created of: its properties without those that the server sets. */
declare type New<T> = {
    [K in keyof T as K extends 'uuid' | 'type' | 'created' | 'modified' | 'metadata' ? never : K]: T[K];
};
/** What names an entity: its name, its UUID, or the entity itself. */
declare type Id = string | {
    readonly uuid: string;
};
/** An entity somewhere: itself, or what `collection.ref` makes of its name. */
declare interface Ref {
    readonly type: string;
    readonly uuid: string;
}
/** New values of some properties. `null` removes one. */
declare type Changes<T> = {
    [K in keyof T]?: T[K] | null;
};
/** On which condition something happens. */
declare interface Condition {
    /** Only if the entity is still as it was read: the entity, or its `metadata.etag`. Else it is a `ChangedError`. */
    ifMatch?: string | {
        readonly metadata: {
            readonly etag: string;
        };
    };
}
declare interface Page<T> {
    entities: Entity<T>[];
    /** Leads to the next page; undefined: this is the last. */
    cursor: string | undefined;
}
/** Entities that a query selects. Nothing is asked until you do: with `for await`, `take`, `first`, `all`, `page` or `live`. */
declare class Query<T extends object = Properties> implements AsyncIterable<Entity<T>> {
    #private;
    protected readonly app: App;
    /** Walks over all entities, a page at a time. */
    [Symbol.asyncIterator](): AsyncIterator<Entity<T>>;
    /** The first entity; undefined if there is none. */
    first(options?: RequestOptions): Promise<Entity<T> | undefined>;
    /** The first `count` entities. */
    take(count: number, options?: RequestOptions): Promise<Entity<T>[]>;
    /** All entities, however many there are. */
    all(options?: RequestOptions): Promise<Entity<T>[]>;
    /** One page, for buttons such as *More*. */
    page(options?: RequestOptions & {
        limit?: number;
        cursor?: string;
    }): Promise<Page<T>>;
    /**
     * Calls back with all entities now, and again after each change, whoever makes it. It goes on after a lost connection. Returns what
     * ends it.
     */
    live(callback: (entities: Entity<T>[]) => void, onError?: (error: Error) => void): () => void;
}
/** The entities of one kind, such as all `items`. As a query it selects them all, the newest first. */
declare class Collection<T extends object = Properties> extends Query<T> {
    #private;
    readonly name: string;
    /**
     * Selects entities, and quotes the values: ``items.find`price < ${5} and name = ${name} order by price` ``. A query that was made with
     * `ql` goes in parentheses.
     */
    find(query: Ql): Query<T>;
    find(strings: TemplateStringsArray, ...values: Value[]): Query<T>;
    /** One entity; undefined if there is none, or none that the user may see. */
    get(id: Id, options?: RequestOptions): Promise<Entity<T> | undefined>;
    /** Creates one entity, or several. */
    create(entity: New<T>, options?: RequestOptions): Promise<Entity<T>>;
    create(entities: readonly New<T>[], options?: RequestOptions): Promise<Entity<T>[]>;
    /**
     * Changes some properties of an entity, and leaves the others. With a function, the changes depend on the entity: it is read, and read
     * again if somebody else was faster.
     *
     *     await items.update('milk', { price: 3.5 })
     *     await items.update('milk', item => ({ sold: item.sold + 1 }))
     */
    update(id: Id, changes: Changes<T> | ((entity: Entity<T>) => Changes<T>), options?: RequestOptions & Condition): Promise<Entity<T>>;
    /** Changes an entity, or creates it if there is none. */
    upsert(id: Id, properties: Changes<T>, options?: RequestOptions): Promise<Entity<T>>;
    /** Deletes an entity, with its file and its connections. */
    delete(id: Id, options?: RequestOptions & Condition): Promise<void>;
    /** Stands for an entity by its name, where one is wanted: `shelves.connect('dairy', 'holds', items.ref('milk'))`. */
    ref(id: Id): Ref;
    /** Connects an entity to another one: *dairy holds milk*. */
    connect(id: Id, verb: string, to: Ref, options?: RequestOptions): Promise<void>;
    /** Ends a connection. */
    disconnect(id: Id, verb: string, to: Ref, options?: RequestOptions): Promise<void>;
    /** What an entity is connected to: what *dairy holds*. */
    connected<To extends object = Properties>(id: Id, verb: string): Query<To>;
    /** What is connected to an entity: what *holds milk*. */
    connecting<From extends object = Properties>(id: Id, verb: string): Query<From>;
    /** Gives an entity its file, instead of the one that it had. If there is no such entity, it is created. */
    upload(id: Id, file: Blob, options?: RequestOptions & {
        onProgress?: (progress: Progress) => void;
    }): Promise<Entity<T>>;
    /** Downloads the file of an entity. Display untrusted files with a `data:` URL, because an SVG at a `blob:` URL can run scripts in the page's origin. */
    download(id: Id, options?: RequestOptions & {
        onProgress?: (progress: Progress) => void;
    }): Promise<Blob>;
    /** Removes the file of an entity. The entity stays. */
    deleteFile(id: Id, options?: RequestOptions): Promise<Entity<T>>;
}
/** What an operation of a batch has done. */
declare interface Result {
    result: string;
    uuid: string;
    etag?: string;
    /** The sums of `add`, if the caller may read the entity. */
    added?: Record<string, number>;
}
declare interface BatchCondition extends Condition {
    /** Only if this holds: ``ql`stock >= 1` ``. */
    if?: Ql;
}
/**
 * Changes that happen together, or not at all. It has the methods of a collection, which comes first. Nothing is sent before `send`.
 *
 *     const batch = app.batch()
 *     const order = batch.create(orders, { total: 12.5 })
 *     batch.update(items, 'lamp', {}, { add: { stock: -1 }, if: ql`stock >= 1` })
 *     batch.connect(order, 'of', items.ref('lamp'))
 *     await batch.send()
 */
declare class Batch {
    #private;
    private readonly app;
    /** Returns what stands for the new entity in the same batch: its `uuid` also as the value of a property. */
    create<T extends object>(collection: Collection<T>, entity: New<T>): Ref;
    /** Changes an entity. `add` adds numbers to properties. */
    update<T extends object>(collection: Collection<T>, id: Id, changes: Changes<T>, options?: BatchCondition & {
        add?: {
            [K in keyof T]?: number;
        };
    }): void;
    /** Changes an entity, or creates it if there is none. */
    upsert<T extends object>(collection: Collection<T>, id: Id, properties: Changes<T>, options?: {
        add?: {
            [K in keyof T]?: number;
        };
    }): void;
    delete<T extends object>(collection: Collection<T>, id: Id, options?: BatchCondition): void;
    /** Changes nothing: the batch happens only if the entity is there, and the conditions hold. */
    check<T extends object>(collection: Collection<T>, id: Id, options?: BatchCondition): void;
    connect(from: Ref, verb: string, to: Ref): void;
    disconnect(from: Ref, verb: string, to: Ref): void;
    /** Sends the batch. An error says by `operation` which one was refused, from 0; then nothing has happened. */
    send(options?: RequestOptions): Promise<Result[]>;
}
/** A user of an application. */
declare interface UserProperties {
    username: string;
    email?: string;
    /** Whether `email` is verified. Changing the address resets it. */
    confirmed?: boolean;
    name?: string;
    picture?: string;
    [property: string]: any;
}
declare type User = Entity<UserProperties>;
/**
 * An application: its users, and its collections.
 *
 *     const app = new App('https://api.example.com/acme/todo')
 *     const todos = app.collection('todos')
 *
 * `trellis types` prints the types of its collections. With `new App<Collections>(…)` each collection has its own.
 */
declare class App<C extends {
    [N in keyof C]: object;
} = {}> extends Client<User> {
    #private;
    /** `address` is that of a server, of the organisation and of the application. In a browser it can be a path, such as `/acme/todo`. */
    constructor(address: string, options?: Options);
    /** The entities of one kind. It need not exist: it comes into being with its first entity. */
    collection<N extends keyof C & string>(name: N): Collection<C[N]>;
    collection<T extends object = Properties>(name: string): Collection<T>;
    /** The users. `users.get('me')` is who is signed in. */
    get users(): Collection<UserProperties>;
    /**
     * Makes a user, and signs him in. Without a `username` the `email` is it. If something has to happen first, such as a click in a mail,
     * he is returned with `activated: false`.
     */
    signUp(user: Partial<UserProperties> & {
        password: string;
    }, options?: RequestOptions): Promise<User>;
    /** Begins changes that happen together, or not at all. */
    batch(): Batch;
}
/** An administrator. */
declare interface Admin {
    uuid: string;
    username: string;
    name: string;
    email: string;
    [property: string]: any;
}
/** An organisation with its first administrator. */
declare interface NewOrganization {
    organization: string;
    username: string;
    name: string;
    email: string;
    password: string;
}
/**
 * What administrators do: organisations and applications.
 *
 *     const management = new Management('https://api.example.com')
 *     await management.signIn('dana', 's3same')
 *     await management.createApplication('acme', { name: 'todo', access: 'owner' })
 */
declare class Management extends Client<Admin> {
    #private;
    constructor(server: string, options?: Options);
    /** Makes an organisation, and signs its owner in. It comes with an application called `sandbox`, which anybody may use. */
    createOrganization(organization: NewOrganization, options?: RequestOptions): Promise<Admin>;
    /** The names of the organisations of the administrator who is signed in. */
    organizations(options?: RequestOptions): Promise<string[]>;
    /** Deletes an organization with all its applications. It can be restored for as long as the server keeps it. */
    deleteOrganization(organization: string, options?: RequestOptions): Promise<void>;
    /** Restores a deleted organization. It gets a new client secret. */
    restoreOrganization(organization: string, options?: RequestOptions): Promise<void>;
    /** Makes an application. With the access `owner` its users see only what is theirs; that is the one for pages in a browser. */
    createApplication(organization: string, application: {
        name: string;
        access?: 'owner' | 'open';
    }, options?: RequestOptions): Promise<App>;
    /** The names of the applications of an organisation. */
    applications(organization: string, options?: RequestOptions): Promise<string[]>;
    /** Deletes an application. It can be restored for as long as the server keeps it. */
    deleteApplication(organization: string, application: string, options?: RequestOptions): Promise<void>;
    /** An application in the hands of the administrator who is signed in: he may do everything in it. */
    app(organization: string, application: string): App;
    /**
     * Replaces the named settings of a collection, such as its rules, and returns all settings. `null` removes a setting. In an `owner`
     * application, a missing rule becomes `false`, except that a missing `create` copies `update`.
     */
    configure(organization: string, application: string, collection: string, settings: Properties): Promise<Properties>;
}
export { App, type User, type UserProperties };
export { Management, type Admin, type NewOrganization };
export { ql, pattern, type Ql, type Pattern, type Value };
export type { Client, Options, Redirect, Store };
export type { Changes, Collection, Condition, Entity, Id, New, Page, Properties, Query, Ref };
export type { Batch, BatchCondition, Result };
export type { Progress, RequestOptions };
export { TrellisError, InvalidError, NotFoundError, DuplicateError, ChangedError, SignInError, NotAllowedError, SignedOutError, TooManyRequestsError, UnavailableError, type ErrorCode, };
