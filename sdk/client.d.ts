// Generated from sdk/src by `make client`. Do not edit.
/** A machine-readable error code. A server may return codes that are not listed here. */
declare type ErrorCode = 'illegal_argument' | 'json_parse' | 'json_mapping' | 'null_argument' | 'not_supported' | 'not_acceptable' | 'request_too_large' | 'uri_too_long' | 'headers_too_long' | 'request_timeout' | 'bad_request' | 'not_found' | 'not_allowed' | 'not_implemented' | 'query_parse' | 'query_token' | 'too_many_direct_entities' | 'query_too_costly' | 'too_many_requests' | 'idempotency_key_reused' | 'unsupported_rest_operation' | 'unsupported_service_operation' | 'entity_not_found' | 'service_resource_not_found' | 'duplicate_unique_property_exists' | 'required_property_not_found' | 'property_type_conversion' | 'unexpected_entity_type' | 'entity_too_large' | 'forbidden_service_operation' | 'precondition_failed' | 'quota_exceeded' | 'connection' | 'organization_application_not_found' | 'management' | 'application_already_exists' | 'conflict' | 'last_admin' | 'entity_referenced' | 'confirmation_required' | 'invalid_reference' | 'collection_not_found' | 'unable_to_leave_organization' | 'unauthorized' | 'expired_token' | 'auth_bad_access_token' | 'auth_invalid' | 'authentication' | 'auth_invalid_credentials' | 'invalid_client' | 'invalid_grant' | 'invalid_request' | 'unauthorized_client' | 'mfa_required' | 'mfa_enrollment_required' | 'mfa_invalid_code' | 'account_exists' | 'identity_in_use' | 'last_sign_in_method' | 'reauth_required' | 'auth_invalid_username_or_password' | 'error_password_policy_violation' | 'recently_used_password' | 'rejected' | 'functions_disabled' | 'function_failed' | 'no_quorum' | 'overloaded' | 'disk_full' | 'timeout' | 'not_here' | 'stopping' | 'corrupt' | 'uncaught' | 'no_answer' | 'invalid_response' | 'user_not_activated' | 'user_disabled' | 'partial_write' | 'result_unavailable' | (string & {});
/** The base class of all server and network errors. The message is intended for developers. */
declare class TrellisError extends Error {
    readonly code: ErrorCode;
    /** The HTTP status code, or 0 if no response was received. */
    readonly status: number;
    /** The zero-based index of the rejected operation of a batch, or query of a stream. */
    readonly operation?: number | undefined;
    /** The number of seconds to wait before retrying, from the Retry-After header. */
    readonly retryAfter: number;
    /** The dotted path of the duplicate or invalid property, such as `email` or `tags.0`. */
    readonly property?: string;
    /** The entities that a bulk write changed before it failed. They remain changed. */
    readonly entities?: {
        uuid: string;
    }[];
    /** One error for each item that a bulk write did not write. */
    readonly errors?: TrellisError[];
    /** The entity that an element of `errors` refers to, in a write by query. */
    readonly uuid?: string;
    constructor(code: ErrorCode, message: string, 
    /** The HTTP status code, or 0 if no response was received. */
    status?: number, 
    /** The zero-based index of the rejected operation of a batch, or query of a stream. */
    operation?: number | undefined, 
    /** The number of seconds to wait before retrying, from the Retry-After header. */
    retryAfter?: number, options?: {
        cause?: unknown;
    });
}
/** The request is invalid. Retrying it unchanged will fail again. */
declare class InvalidError extends TrellisError {
}
/** The resource does not exist, or the caller cannot read it. */
declare class NotFoundError extends TrellisError {
}
/** A name, username or email address is already in use. */
declare class DuplicateError extends TrellisError {
}
/**
 * The request conflicts with the current state. The code is `last_admin` if a team would lose its
 * last admin, `entity_referenced` if a reference prevents the write, `confirmation_required` if a
 * destructive change lacks `allowDestructive`, and otherwise `conflict`, for example if a deployment
 * fails, or while a build, drop or cascade is in progress. The client does not retry the request.
 */
declare class ConflictError extends TrellisError {
    /** The deployment that has failed, with the entities that violate its settings. */
    readonly data?: Deployment;
}
/** A precondition failed, for example after a concurrent update. Nothing was written. */
declare class ChangedError extends TrellisError {
}
/**
 * Sign-in failed. The code is `invalid_grant` if the credentials are wrong, `mfa_invalid_code` if
 * the second factor is wrong, and `user_disabled` if an administrator has disabled the account.
 */
declare class SignInError extends TrellisError {
}
/**
 * The password is correct, but the account is not activated: its email address is not verified, it
 * awaits approval, or it was deactivated. The code is `user_not_activated`.
 */
declare class NotActivatedError extends SignInError {
}
/**
 * The first factor is correct, but the sign-in needs another step. If the code is `mfa_required`,
 * call `signInWithMfa`. If it is `mfa_enrollment_required`, call `mfa.enroll` and `mfa.confirm`.
 */
declare class MfaRequiredError extends SignInError {
    /** Identifies the sign-in for 10 minutes. It is not enumerable, so that logs omit it. */
    readonly mfaToken: string;
}
/** The caller does not have permission for the operation. */
declare class NotAllowedError extends TrellisError {
}
/** The access token has expired or was revoked. The user must sign in again. */
declare class SignedOutError extends NotAllowedError {
}
/** The write exceeds the storage quota of the application or of a user, and had no effect. */
declare class QuotaExceededError extends TrellisError {
}
/** A rate limit was exceeded, and waiting for a retry would exceed `retryTimeout`. */
declare class TooManyRequestsError extends TrellisError {
}
/** No node completed the request in time. A write may or may not have been applied. */
declare class UnavailableError extends TrellisError {
}
/** A function or hook threw a `Rejection`, whose message is in `message`. */
declare class RejectedError extends InvalidError {
    /** The code of the `Rejection`, such as `sold_out`. */
    readonly reason: string;
}
/** A function threw an exception or exceeded a limit. The client does not retry the request. */
declare class FunctionFailedError extends TrellisError {
    /** The ID of the run in the application's function log. */
    readonly run: string | undefined;
}
/** The server rejected elements of an array that was passed to `create`, and created the others. */
declare class PartialWriteError<E = any> extends TrellisError {
    /** The entities that were created, in the order of the array. The list may be empty. */
    readonly created: E[];
    /** One error for each rejected element. Its `operation` is the element's zero-based index. */
    readonly errors: TrellisError[];
    constructor(
    /** The entities that were created, in the order of the array. The list may be empty. */
    created: E[], 
    /** One error for each rejected element. Its `operation` is the element's zero-based index. */
    errors: TrellisError[]);
}
/** The progress of a file upload or download. */
declare interface Progress {
    /** The number of bytes transferred so far. */
    loaded: number;
    /** The total number of bytes, or `undefined` if it is unknown. */
    total: number | undefined;
}
/** Per-request options, passed as a method's last argument. */
declare interface RequestOptions {
    /** A signal that cancels the request. */
    signal?: AbortSignal;
    /**
     * A key that ensures a write is applied only once, even if it is retried within 24 hours. The
     * client generates one for each write. Set your own, such as `'order-' + order.id`, if the write
     * may be repeated after a page reload.
     */
    idempotencyKey?: string;
    /** A one-time code, which users with a second factor need to rename or delete their account. */
    mfaCode?: string;
}
/**
 * A value that can be interpolated into a query. A `Date` matches both stored forms of a time: an
 * ISO 8601 string and milliseconds since the Unix epoch. An array becomes the list of `in`. An
 * entity represents its UUID.
 */
declare type Value = Scalar | readonly Scalar[] | Ql | Pattern;
type Scalar = string | number | bigint | boolean | Date | {
    readonly uuid: string;
};
/** A query or query fragment whose values are escaped. Create one with `ql`. */
declare class Ql {
    readonly text: string;
    protected readonly kind: 'query';
    toString(): string;
}
/** A string in which `*` matches any sequence of characters. Create one with `pattern`. */
declare class Pattern {
    readonly text: string;
    protected readonly kind: 'pattern';
}
/**
 * Treats `*` in a string as a wildcard: ``items.find`name = ${pattern(prefix + '*')}` ``. In other
 * interpolated strings, `*` is a literal character.
 */
declare function pattern(text: string): Pattern;
/**
 * Quotes a property name, such as a column that the user has chosen:
 * ``items.find`order by ${property(column)}` ``.
 */
declare function property(name: string): Ql;
/**
 * Encodes an embedding of 2 to 4,096 numbers, to store it in a property or to search with it:
 * ``chunks.find`embedding near ${vector(numbers)}` ``. It keeps the direction with 8 bits for each
 * number, and discards the length. It throws a `TypeError` unless all numbers are finite and one is
 * not zero.
 */
declare function vector(numbers: ArrayLike<number>): string;
/**
 * Builds a query or query fragment and escapes the interpolated values:
 * ``ql`price < ${5} and name = ${name}` ``. Fragments can be nested:
 * ``ql`${open} order by price` ``. After `in`, a fragment that starts with `select` is a subquery.
 */
declare function ql(strings: TemplateStringsArray, ...values: Value[]): Ql;
/**
 * Storage for the session. Its methods can be synchronous, like those of `localStorage`, or return
 * promises, like those of React Native's `AsyncStorage`.
 */
declare interface Store {
    getItem(key: string): string | null | undefined | PromiseLike<string | null | undefined>;
    setItem(key: string, value: string): unknown;
    removeItem(key: string): unknown;
}
/** An access token, or a function that returns one. */
declare type TokenSource = string | (() => string | undefined | PromiseLike<string | undefined>);
/** The OAuth client ID and secret of an application or an organization. */
declare interface ClientCredentials {
    id: string;
    secret: string;
}
/**
 * Shows the passkey prompts of a native app. Each method receives options in WebAuthn's JSON form,
 * and returns the credential as an object or as JSON text, or `null` if the user canceled.
 */
declare interface PasskeyAuthenticator {
    create(options: any): Promise<object | string | null>;
    get(options: any): Promise<object | string | null>;
}
/** Options for `signInWithPasskey`. */
declare interface PasskeyPrompt {
    /** Cancels the prompt. Starting another passkey prompt also cancels it, with an `AbortError`. */
    signal?: AbortSignal;
    /**
     * Offers passkeys in the input that has `autocomplete="username webauthn"` instead of in a
     * dialog, and waits until the user picks one. Throws a `NotSupportedError` if that is impossible.
     */
    autofill?: boolean;
}
/**
 * Confirms a sensitive change. Pass `mfaCode` if the account has a second factor, and otherwise
 * `password`. An account that has neither must have signed in within the last 10 minutes.
 */
declare interface Reauthentication {
    password?: string;
    /** A code from the authenticator app, or a recovery code. */
    mfaCode?: string;
}
/** The state of an account's second factor. */
declare interface MfaStatus {
    enabled: boolean;
    /** Whether the application, or an organization of the administrator, requires a second factor. */
    required: boolean;
    recoveryCodesLeft: number;
}
/** The key for an authenticator app, in three forms. */
declare interface MfaSetup {
    /** The key as text, for manual entry. */
    secret: string;
    /** An `otpauth:` link that opens the authenticator app. */
    uri: string;
    /** The `data:` URL of a QR code, for use as the `src` of an image. */
    qrCode: string;
}
/** A registered passkey. Times are in milliseconds since the Unix epoch. */
declare interface Passkey {
    readonly id: string;
    readonly name: string;
    readonly created: number;
    readonly lastUsed?: number;
    /** Whether the passkey is synchronized to other devices. */
    readonly backedUp: boolean;
}
/** A session of the signed-in user. Times are in milliseconds since the Unix epoch. */
declare interface SessionInfo {
    readonly id: string;
    readonly created: number;
    /** The server updates this time at most every five minutes. */
    readonly lastUsed: number;
    readonly expires?: number;
    /** The `User-Agent` header of the sign-in request. Escape it before you display it. */
    readonly userAgent: string;
    /** Whether this is the client's own session. */
    readonly current: boolean;
}
/** Manages the signed-in user's second factor, which is an authenticator app (TOTP). */
declare class Mfa {
    private readonly client;
    status(): Promise<MfaStatus>;
    /**
     * Starts to set up an authenticator app, which takes effect after `confirm`. If a sign-in failed
     * with the code `mfa_enrollment_required`, pass the error's `mfaToken` to both methods.
     */
    enroll(proof?: Reauthentication & {
        mfaToken?: string;
    }): Promise<MfaSetup>;
    /**
     * Enables the second factor with a first code from the app, and returns the recovery codes, which
     * cannot be read again. The server revokes all sessions, and this client continues in a new one.
     */
    confirm(code: string, { mfaToken }?: {
        mfaToken?: string;
    }): Promise<string[]>;
    /** Replaces the recovery codes, and returns the new ones. `code` can be a recovery code. */
    replaceRecoveryCodes(code: string): Promise<string[]>;
    /** Removes the second factor, unless it is required. `code` can be a recovery code. */
    remove(code: string): Promise<void>;
}
/** Manages the signed-in user's passkeys. */
declare class Passkeys {
    private readonly client;
    /** Whether this page or app can register passkeys and sign in with them. */
    get supported(): boolean;
    all(): Promise<Passkey[]>;
    /**
     * Prompts the user to create a passkey, and adds it to their account. If the user cancels, it
     * throws the browser's `DOMException`.
     */
    register(options?: Reauthentication & {
        name?: string;
        signal?: AbortSignal;
    }): Promise<Passkey>;
    rename(passkey: string | Passkey, name: string): Promise<Passkey>;
    remove(passkey: string | Passkey, proof?: Reauthentication): Promise<void>;
}
/** Lists and revokes the signed-in user's sessions. */
declare class Sessions {
    private readonly client;
    private readonly path;
    /** Returns all sessions, the most recently used first. */
    all(): Promise<SessionInfo[]>;
    /** Revokes a session. Passing the object of the current session signs the user out. */
    revoke(session: string | SessionInfo): Promise<void>;
    /** Revokes all sessions except the current one. */
    revokeOthers(): Promise<void>;
}
declare interface Options {
    /**
     * The URLs of other nodes in the same cluster, such as `https://n2.example.com`. The client fails
     * over to them when the current node does not respond.
     */
    nodes?: string[];
    /** The session store. Defaults to `localStorage` in browsers and to memory elsewhere. */
    store?: Store;
    /** An existing access token, or a function that returns one. Used if no user is signed in. */
    token?: TokenSource;
    /**
     * Authenticates as the application or organization, with administrator access. The client obtains
     * tokens as needed and keeps them in memory. Never use this option in a browser or a mobile app.
     */
    clientCredentials?: ClientCredentials;
    /**
     * Authenticates with an API key of the application or organization. The client ignores stored
     * sessions and cannot sign in. Never use this option in a browser or a mobile app.
     */
    apiKey?: string;
    /**
     * The time limit for retrying a request, in milliseconds. With a single node, it is also the
     * timeout for each attempt, except for file transfers. Defaults to 20,000.
     */
    retryTimeout?: number;
    /** A replacement for the global `fetch`. */
    fetch?: typeof fetch;
    /** A replacement for the browser's passkey prompts, for React Native and other native apps. */
    passkeyAuthenticator?: PasskeyAuthenticator;
}
/** Options for `signInWithRedirect`. */
declare interface Redirect {
    /**
     * The application's `client_id`. Administrators can read it at `GET /{org}/{app}/credentials`.
     */
    client: string;
    /** An identity provider of the application, such as `google`, to redirect to directly. */
    provider?: string;
    /**
     * The URL to return to after sign-in. It must be listed in the application's `redirect_uris`.
     * Defaults to the current page.
     */
    returnTo?: string;
}
/**
 * The base class of `App` and `Management`. It manages the session and authenticates requests.
 *
 * No class of this library has `#private` members, because they are inaccessible through the proxies
 * of reactive frameworks.
 */
declare abstract class Client<U extends {
    uuid: string;
}> {
    /**
     * Resolves when the session has been loaded from an asynchronous store. Until then, `user` is
     * undefined. Requests wait for it automatically.
     */
    get ready(): Promise<void>;
    /** The signed-in user, or `undefined` if no user is signed in. */
    get user(): U | undefined;
    /**
     * Whether the stored session has expired or, with offline support, was revoked. It stays true until
     * a user signs in or `signOut` is called.
     */
    get sessionExpired(): boolean;
    /** The access token sent with requests, or `undefined` if there is none yet. */
    get token(): string | undefined;
    /**
     * Calls `callback` as soon as the session is loaded, which is immediately with a synchronous
     * store. Calls it again whenever a user signs in or out, including in other tabs, and when the
     * token is renewed or expires. Returns a function that unsubscribes.
     */
    onAuthChange(callback: (user: U | undefined) => void): () => void;
    /**
     * Signs in with a username or email address and a password. Throws a `NotActivatedError` if the
     * account is not verified yet, an `MfaRequiredError` if it needs a second factor, and a
     * `SignInError` for other rejections.
     */
    signIn(username: string, password: string): Promise<U>;
    /**
     * Completes a sign-in that threw an `MfaRequiredError`, with a code from the authenticator app or
     * a recovery code. After the error code `mfa_invalid_code`, the user can try another code.
     */
    signInWithMfa(mfaToken: string, code: string): Promise<U>;
    /**
     * Prompts the user to choose a passkey, and signs in with it. If the user cancels, it throws the
     * browser's `DOMException`.
     */
    signInWithPasskey(options?: PasskeyPrompt): Promise<U>;
    /**
     * Emails a sign-in code, and returns the token that `signInWithEmailCode` requires. To protect
     * accounts, the server returns a token even if the address is unknown.
     */
    requestEmailCode(email: string): Promise<string>;
    /**
     * Signs in with the result of `requestEmailCode` and the code from the email. Like `signIn`, it
     * throws an `MfaRequiredError` if the account needs a second factor.
     */
    signInWithEmailCode(emailToken: string, code: string): Promise<U>;
    /** The signed-in user's second factor. */
    get mfa(): Mfa;
    /** The signed-in user's passkeys. */
    get passkeys(): Passkeys;
    /** The signed-in user's sessions on all devices. */
    abstract get sessions(): Sessions;
    /**
     * Changes the signed-in user's password, and signs out their other sessions. Throws a
     * `SignInError` if `oldPassword` is wrong.
     */
    changePassword(oldPassword: string, newPassword: string): Promise<void>;
    /**
     * Emails a link to a page on which the user chooses a new password. To protect accounts, the
     * server reports success even if the address is unknown or has received too many emails.
     * `captcha` is the reCAPTCHA response, if the server requires one.
     */
    requestPasswordReset(email: string, captcha?: string): Promise<void>;
    /**
     * Sets a new password with the link from a password reset email, for apps that open such links
     * themselves. It signs out all of the account's sessions. Throws an `InvalidError` if the link has
     * expired or was used.
     *
     * Pass `mfaCode` if the server responds with `mfa_required`. The reset removes passkeys and linked
     * providers, unless the address was already proven and `keepCredentials` is set.
     */
    resetPassword(link: string, password: string, options?: {
        mfaCode?: string;
        keepCredentials?: boolean;
    }): Promise<void>;
    /**
     * Verifies an address with the link from an email, for apps that open such links themselves. The
     * account's `password` is required for a new address. After a sign-up it is optional, and also
     * proves the address. Throws an `InvalidError` if the link has expired.
     */
    verifyEmail(link: string, options?: {
        password?: string;
        mfaCode?: string;
    }): Promise<void>;
    /**
     * Sends the verification email again, to a username or email address, or to the signed-in user.
     * Like `requestPasswordReset`, it does not reveal whether the account exists.
     */
    resendVerificationEmail(user?: string): Promise<void>;
    /**
     * Redirects the browser to the server's sign-in page, which also offers the application's
     * identity providers. Uses the OAuth authorization code flow with PKCE. Call `finishSignIn` on
     * the page that the browser returns to.
     */
    signInWithRedirect(redirect: Redirect): Promise<void>;
    /**
     * Completes `signInWithRedirect` if the browser has just returned from the sign-in page. Call it
     * on page load. Returns the signed-in user, if any. Throws a `SignInError` if sign-in failed.
     */
    finishSignIn(): Promise<U | undefined>;
    /**
     * Obtains a new access token and reloads the user. The client does this automatically after half
     * of the token's lifetime, if it sends a request or has a live query.
     */
    renew(): Promise<U | undefined>;
    /**
     * Clears the local session immediately, then revokes the token on the server. If no user is signed
     * in, it revokes the token from the `token` option. It cancels a sign-in that is in progress.
     */
    signOut(): Promise<void>;
    /**
     * Sends an arbitrary REST API request with authentication and retries, and returns the parsed
     * response body. `path` starts with a slash and is relative to the application's URL or to
     * `/management`.
     */
    request(method: string, path: string, body?: unknown, options?: RequestOptions & {
        query?: Record<string, string | number | undefined>;
    }): Promise<any>;
    /** The URL of the application or of the management API. */
    get url(): string;
    /** Returns `url`, so that serializing an application's state does not include the token. */
    toJSON(): string;
}
/** The properties of an entity in an untyped collection. */
declare type Properties = Record<string, any>;
/** A stored entity: your properties plus the system properties that the server sets. */
declare type Entity<T = Properties> = T & {
    readonly uuid: string;
    readonly type: string;
    /** The creation time in milliseconds since the Unix epoch. `modified` uses the same unit. */
    readonly created: number;
    readonly modified: number;
    /** Describes the entity's file, if it has one. */
    readonly 'file-metadata'?: FileMetadata;
    readonly metadata: {
        readonly etag: string;
        readonly path: string;
        /** The related entities, by step. It is present only if the request used `expand`. */
        readonly expand: Properties;
        /** The distance in meters for a `within` query, or the cosine distance (0 to 2) for `near`. */
        readonly distance?: number;
        /**
         * True if a write succeeded, but its response lacks the entity's properties and `path`, for
         * example because it is a late retry and the entity has changed since. Also true if a large
         * entity in a window, an expansion or a query function lacks some properties. Use `get` for them.
         */
        readonly truncated?: boolean;
        readonly [name: string]: unknown;
    };
};
/** Describes a file. If the first upload was too large, only `error` is present. */
declare interface FileMetadata {
    /** The name under which the file was uploaded, if it had one. */
    readonly filename?: string;
    readonly 'content-type'?: string;
    /** The character set of a text file, such as `utf-8`. */
    readonly charset?: string;
    readonly 'content-length'?: number;
    /** The upload time in milliseconds since the Unix epoch. */
    readonly 'last-modified'?: number;
    readonly etag?: string;
    /** The MD5 hash in hexadecimal. */
    readonly checksum?: string;
    /** The width in pixels of a JPEG, PNG, WebP or GIF image, as it is displayed. */
    readonly width?: number;
    /** The height in pixels. It is present if `width` is. */
    readonly height?: number;
    /** The reason why the last upload was discarded. */
    readonly error?: string;
}
/** The options of `Collection.fileUrl`. */
declare interface FileUrlOptions {
    /** A size from the collection's setting `thumbnails`: `'100x100'` crops, `'800x600f'` fits. */
    thumb?: string;
    /** Whether browsers save the file instead of displaying it. */
    download?: boolean;
}
/** The options of `Collection.signFileUrl`. */
declare interface SignOptions extends FileUrlOptions {
    /** The maximum lifetime in seconds, up to 86,400. The default is 1,800. */
    ttl?: number;
}
/** A URL that grants access to one version of a file. */
declare interface SignedUrl {
    url: string;
    /** The expiry time in milliseconds since the Unix epoch, by this device's clock. */
    expires: number;
}
/** The input for creating an entity: its properties, excluding the system properties. */
declare type New<T> = {
    [K in keyof T as K extends 'uuid' | 'type' | 'created' | 'modified' | 'metadata' | 'file-metadata' ? never : K]: Input<T[K]>;
};
/** The options of a create that is shown before the server has applied it. */
declare interface PendingOptions<T> {
    /** Values that the server will add, such as stamps and expansions. They are shown, but not sent. */
    preview?: Partial<New<T>> & {
        metadata?: {
            expand: Properties;
        };
    };
}
/** A value to write. A `Date` can replace a string, because it is stored as one. */
declare type Input<V> = V | (string extends V ? Date : never);
/**
 * Identifies an entity within a collection: its name, its UUID or the entity itself.
 * In new collections of an `owner` application, a name refers to the calling user's own entity.
 */
declare type Id = string | {
    readonly uuid: string;
};
/** A reference to an entity in any collection: an entity, or the result of `Collection.ref`. */
declare interface Ref {
    readonly type: string;
    readonly uuid: string;
}
/** A partial update. Setting a property to `null` removes it. */
declare type Changes<T> = {
    [K in keyof T]?: Input<T[K]> | null;
};
/** A precondition for a write (optimistic locking). */
declare interface Condition {
    /**
     * The expected version: a previously read entity or its `metadata.etag`. If the entity has
     * changed since then, the write fails with a `ChangedError`.
     */
    ifMatch?: string | {
        readonly metadata: {
            readonly etag: string;
        };
    };
}
/** Describes a result of a live query. */
declare interface LiveStatus {
    /** True if offline support delivers a result that the server is not keeping up to date. */
    stale: boolean;
    /**
     * True if offline support has computed a result that may differ from the server's, because the
     * device lacks entities or cannot evaluate a part of the query.
     */
    partial: boolean;
}
/** One page of query results. It has `stale` and `partial` only if it was read offline. */
declare interface Page<T> extends Partial<LiveStatus> {
    entities: Entity<T>[];
    /** The cursor for the next page, which may be empty, or `undefined` if no results are left. */
    cursor: string | undefined;
    /** The number of matching entities on all pages. It is set only if the request has `total`. */
    total: number | undefined;
}
/** The options of `Query.page`. */
declare interface PageOptions extends RequestOptions {
    /** The number of entities. The default is the query's limit, or 20. */
    limit?: number;
    /** The cursor of the previous page. */
    cursor?: string;
    /** The number of entities to skip, up to 100,000. It is ignored with a cursor. */
    offset?: number;
    /** Whether to count all matching entities. */
    total?: boolean;
    /** Further related entities to include; see `Query.expand`. */
    expand?: readonly (string | Ql)[];
}
/** A lazily executed aggregate query. Create one with `Collection.aggregate`. */
declare class Aggregate<Row extends object = Properties> {
    /**
     * Returns the rows. Throws an `InvalidError` if there are more than 1,000, unless the query ends
     * with a `limit`.
     */
    rows(options?: RequestOptions): Promise<Row[]>;
    /** Like `Query.live`, but calls `callback` with the rows initially and whenever they change. */
    live(callback: (rows: Row[], status: LiveStatus) => void, onError?: (error: Error) => void): () => void;
}
/**
 * A lazily executed query. No request is sent until you iterate with `for await` or call `take`,
 * `first`, `all`, `page` or `live`.
 */
declare class Query<T extends object = Properties> implements AsyncIterable<Entity<T>> {
    /**
     * Returns a query for at most `count` results. For `page`, it only bounds the page's
     * size. The limit makes `live` keep only the first `count` results, which must then be at most 256.
     */
    limit(count: number): Query<T>;
    /**
     * Returns a query whose results include related entities under `metadata.expand`:
     * `expand('author', 'labels@tags', 'comments:issue(limit 5).author')`.
     */
    expand(...paths: (string | Ql)[]): Query<T>;
    /** Iterates over all results, fetching one page at a time. */
    [Symbol.asyncIterator](): AsyncIterator<Entity<T>>;
    /** Returns the first result, or `undefined` if there are no results. */
    first(options?: RequestOptions): Promise<Entity<T> | undefined>;
    /** Returns up to `count` results. */
    take(count: number, options?: RequestOptions): Promise<Entity<T>[]>;
    /** Fetches every page and returns all results. */
    all(options?: RequestOptions): Promise<Entity<T>[]>;
    /**
     * Returns one page of results. Pass its `cursor`, or an `offset`, to get another page. A page has
     * fewer than `limit` entities only if it is the last one.
     */
    page(options: PageOptions & {
        total: true;
    }): Promise<Page<T> & {
        total: number;
    }>;
    page(options?: PageOptions): Promise<Page<T>>;
    /** Returns the number of matching entities that the caller can read, up to the query's limit. */
    count(options?: RequestOptions): Promise<number>;
    /** Like `live`, but calls `callback` with the result of `count`. */
    liveCount(callback: (count: number) => void, onError?: (error: Error) => void): () => void;
    private counting;
    /**
     * Subscribes to realtime updates. Calls `callback` with the complete, sorted results initially
     * and after every change by any client. The subscription resumes after a disconnect.
     *
     * With a limit, only the first results are loaded and kept up to date. A query that is sorted by
     * relevance, `near` or `collate` requires a limit, and so does `expand`. The order cannot follow a
     * reference.
     *
     * `onError` is called if the server rejects the query, which cancels the subscription, and if
     * `callback` throws. It receives an `UnavailableError` once if the client has been unable to
     * connect for `retryTimeout`; the client keeps trying, and calls `callback` when it succeeds. By
     * default, errors are logged to the console. Returns a function that unsubscribes.
     */
    live(callback: (entities: Entity<T>[], status: LiveStatus) => void, onError?: (error: Error) => void): () => void;
}
/**
 * A collection of entities, such as `items`. Used as a query, it returns all its entities, newest
 * first.
 */
declare class Collection<T extends object = Properties> extends Query<T> {
    readonly name: string;
    /**
     * Builds a query from a tagged template and escapes the interpolated values:
     * ``items.find`price < ${5} and name = ${name} order by price` ``. To use a query built with
     * `ql`, pass it as an argument: `items.find(query)`.
     */
    find(query: Ql): Query<T>;
    find(strings: TemplateStringsArray, ...values: Value[]): Query<T>;
    /**
     * Builds an aggregate query from a tagged template, like `find`:
     * ``issues.aggregate`select status, count(*) where team = ${team} group by status` ``.
     */
    aggregate<Row extends object = Properties>(query: Ql | TemplateStringsArray, ...values: Value[]): Aggregate<Row>;
    /**
     * Returns an entity, or `undefined` if it does not exist or the caller cannot read it.
     *
     * In new collections of an `owner` application, a name refers to the calling user's own entity.
     * Use the UUID to read another user's entity. For `expand`, see `Query.expand`.
     */
    get(id: Id, { signal, expand }?: RequestOptions & {
        expand?: readonly (string | Ql)[];
    }): Promise<Entity<T> | undefined>;
    /**
     * Creates an entity, or one entity for each element of an array of up to 1,000. An array is not
     * atomic: if the server rejects any element, a `PartialWriteError` lists the entities that were
     * created and the errors. Use a batch to create all or none.
     *
     * Top-level properties that are `null` or the empty string are not stored. A `Date` is stored as
     * an ISO 8601 string. A system property, such as `type`, or a value that JSON cannot hold, such as
     * `NaN` or a `Map`, causes a `TypeError`.
     */
    create(entity: New<T>, options?: RequestOptions): Promise<Entity<T>>;
    create(entities: readonly New<T>[], options?: RequestOptions): Promise<Entity<T>[]>;
    /**
     * Updates the given properties and leaves the others unchanged. Throws a `NotFoundError` if the
     * entity does not exist. Setting a property to `null` or the empty string removes it.
     *
     * If `changes` is a function, the client reads the entity, passes it to the function and writes
     * the result conditionally. After a concurrent update it retries, so the function may run more
     * than once.
     *
     *     await items.update('milk', { price: 3.5 })
     *     await items.update('milk', item => ({ sold: item.sold + 1 }))
     */
    update(id: Id, changes: Changes<T> | ((entity: Entity<T>) => Changes<T> | Promise<Changes<T>>), options?: RequestOptions & Condition): Promise<Entity<T>>;
    /**
     * Updates an entity, or creates it if it does not exist.
     *
     * In new collections of an `owner` application, a name refers to the calling user's own entity,
     * so `upsert('rent', …)` writes a separate entity for each user.
     */
    upsert(id: Id, properties: Changes<T>, options?: RequestOptions): Promise<Entity<T>>;
    private put;
    /** Deletes an entity, including its file and its connections. */
    delete(id: Id, options?: RequestOptions & Condition): Promise<void>;
    /**
     * Returns a reference to an entity without fetching it:
     * `shelves.connect('dairy', 'holds', items.ref('milk'))`.
     */
    ref(id: Id): Ref;
    /** Creates a connection (relation) named `verb` from the entity `id` to the entity `to`. */
    connect(id: Id, verb: string, to: Ref, options?: RequestOptions): Promise<void>;
    /** Deletes a connection. */
    disconnect(id: Id, verb: string, to: Ref, options?: RequestOptions): Promise<void>;
    /** Returns a query for the targets of an entity's outgoing `verb` connections. */
    connected<To extends object = Properties>(id: Id, verb: string): Query<To>;
    /** Returns a query for the sources of an entity's incoming `verb` connections. */
    connecting<From extends object = Properties>(id: Id, verb: string): Query<From>;
    /**
     * Creates an entity together with its file. If the server rejects the properties or the file, it
     * stores neither. Like `upload`, it resumes the transfer of a large file.
     */
    createWithFile(properties: New<T>, file: Blob | Uint8Array, options?: RequestOptions & {
        onProgress?: (progress: Progress) => void;
    }): Promise<Entity<T>>;
    /**
     * Uploads an entity's file, replacing any previous file. It creates a missing name, but throws a
     * `NotFoundError` for a missing UUID.
     *
     * A file above 6 MiB resumes after a lost connection, unless `idempotencyKey` is set. After an
     * `UnavailableError`, repeating the call with the same `Blob` also resumes it. Its entity is read
     * afterward, and has `metadata.truncated` if that fails.
     */
    upload(id: Id, file: Blob | Uint8Array, options?: RequestOptions & {
        onProgress?: (progress: Progress) => void;
    }): Promise<Entity<T>>;
    /**
     * Downloads an entity's file. Display untrusted files with `signFileUrl`, because an SVG at a
     * `blob:` URL can run scripts in the page's origin.
     */
    download(id: Id, options?: RequestOptions & {
        onProgress?: (progress: Progress) => void;
    }): Promise<Blob>;
    /**
     * Returns the permanent URL of an entity's file. It has no credentials, so it works in `<img>`
     * and `<a>` only if guests can read the entity. Otherwise use `signFileUrl`.
     *
     * If `id` is an entity, the URL includes the file's checksum, and caches can keep it for an hour.
     */
    fileUrl(id: Id, { thumb, download }?: FileUrlOptions): string;
    /**
     * Returns a short-lived URL of an entity's file that works without an access token. Calls that
     * are made together, such as for the rows of a list, share a request for up to 100 entities.
     */
    signFileUrl(id: Id, options?: SignOptions): Promise<SignedUrl>;
    /** Deletes an entity's file and keeps the entity. */
    deleteFile(id: Id, options?: RequestOptions): Promise<Entity<T>>;
}
/** The options of `playFile`. */
declare interface PlayOptions {
    /** The maximum lifetime of each signed URL in seconds, up to 86,400. The default is 1,800. */
    ttl?: number;
    /** Receives an error if the file cannot be signed or played. By default, the error is logged. */
    onError?: (error: Error) => void;
}
/**
 * The members of an `<audio>` or `<video>` element that `playFile` uses. They are declared here so
 * that the package's types do not require the DOM library.
 */
declare interface MediaElement extends EventTarget {
    src: string;
    currentTime: number;
    playbackRate: number;
    readonly paused: boolean;
    readonly error: {
        readonly code: number;
        readonly message: string;
    } | null;
    play(): Promise<void>;
    pause(): void;
    load(): void;
    removeAttribute(name: string): void;
}
/**
 * Loads an entity's file into an `<audio>` or `<video>` element, and keeps it playable for any
 * length of time. It returns a function that stops the playback and unloads the file.
 *
 * A new URL discards the buffered data, so an expired URL is replaced only when the element seeks,
 * waits for data or fails. The position, the rate and the paused state are preserved.
 */
declare function playFile(media: MediaElement, collection: Collection<any>, id: Id, { ttl, onError }?: PlayOptions): () => void;
/** The options of `Management.importRows`. If the file is ambiguous, the error names one. */
declare interface ImportOptions {
    format: 'csv' | 'xlsx' | 'json';
    /** `uuid`, or the properties of a unique key. A row updates the entity that has its key. */
    key?: string | string[];
    /** With `key`, lets a row that has a `uuid` create an entity, which restores a deleted one. */
    allowRecreate?: boolean;
    /** With `key`, lets a row overwrite a change that is later than its column `modified`. */
    allowStale?: boolean;
    /** Lets rows create users or groups with properties that users cannot write. */
    allowWidening?: boolean;
    /** The encoding of a file that is not Unicode, such as `windows-1252`. */
    encoding?: string;
    separator?: string;
    decimal?: '.' | ',';
    /** The name of the sheet, if a workbook has several. */
    sheet?: string;
    /** Whether quoted cells may contain lines that look like rows, or quotation marks are text. */
    quoting?: 'strict' | 'none';
    /** The line of the header, or 0 if there is none. */
    headerLine?: number;
    lastLine?: number;
    dateOrder?: 'dmy' | 'mdy' | 'ymd';
    /** The zone of the times that have no offset, such as `Europe/Berlin`. */
    timeZone?: string;
    /** Maps a column to `name`, `name:type` or `:type`, or to `null` to skip it. */
    columns?: Record<string, string | null>;
    /** Properties that every row gets. */
    constants?: Record<string, unknown>;
    /** Stores nothing, and returns a `preview` instead. */
    dryRun?: boolean;
    /** Receives the fraction of the file that has been uploaded, and then that has been processed. */
    onProgress?: (progress: {
        phase: 'upload' | 'import';
        fraction: number;
    }) => void;
    /** If false, columns without a declared type are strings. */
    typed?: boolean;
    /** The path of the records in a JSON object, such as `data.items` or `posts.*`. */
    records?: string;
    /** Stops the upload or the waiting, but not a job that has received its file. */
    signal?: AbortSignal;
}
/** The result of `Management.importRows`. The counts are numbers of rows. */
declare interface ImportResult {
    created: number;
    updated: number;
    failed: number;
    /** The first 1,000 rows that failed. */
    errors: {
        line: number;
        error: string;
        error_description: string;
    }[];
    warnings: string[];
    /** Set by a dry run. */
    preview?: ImportPreview;
}
/** How a file would be imported. */
declare interface ImportPreview {
    /** The import fails until each is answered by setting `option`, or its member `column`. */
    questions: {
        message: string;
        option: string;
        column?: string;
        choices?: string[];
    }[];
    columns: {
        header: string;
        name: string;
        type: string;
        skipped?: boolean;
    }[];
    /** The first valid rows, before defaults and hooks. */
    rows: {
        line: number;
        entity: Record<string, unknown>;
    }[];
    validRowCount: number;
    sheets?: string[];
}
/** The options of `Management.exportRows`. */
declare interface ExportOptions {
    format: 'csv' | 'xlsx' | 'json';
    /** Selects the entities and columns, as in `select uuid, name where price < 4`. */
    ql?: string;
    /** A comma also selects semicolons as separators. */
    decimal?: '.' | ',';
    signal?: AbortSignal;
}
/** A resumable upload whose file has not been attached. */
declare interface UnfinishedUpload {
    id: string;
    collection: string;
    filename?: string;
    /** The size of the whole file, in bytes. */
    length: number;
    /** The number of bytes stored. */
    offset: number;
    /** The time at which the server deletes the upload, in Unix milliseconds. */
    expires: number;
    /** The UUID of the user who has created the upload, if any. */
    user?: string;
    /** An opaque identifier of the caller, or of a guest's address. */
    client: string;
}
/** Manages an application's unfinished uploads. Obtain an instance from `Management.uploads`. */
declare class Uploads {
    private readonly management;
    private readonly path;
    /** Returns the unfinished uploads, oldest first. */
    list(options?: RequestOptions): Promise<UnfinishedUpload[]>;
    /** Deletes an upload and frees its bytes. */
    delete(id: string, options?: RequestOptions): Promise<void>;
}
/** The result of one operation in a batch. */
declare interface Result {
    result: string;
    uuid: string;
    etag?: string;
    /** The new values from `add`, by dotted path. Omitted if the caller cannot read the entity. */
    added?: Record<string, number>;
}
/** The amounts to add to numeric properties: `{ stock: -1 }`, `{ stats: { likes: 1 } }` or a path. */
declare type Increments<T> = {
    [K in keyof T]?: NonNullable<T[K]> extends number ? number : number | Increments<NonNullable<T[K]>>;
} & {
    [path: `${string}.${string}`]: number | undefined;
};
declare interface BatchCondition extends Condition {
    /** A condition that the entity must match, such as ``ql`stock >= 1` ``. */
    if?: Ql;
}
/**
 * A set of operations that are applied atomically: either all succeed or none takes effect.
 *
 * The methods mirror those of `Collection` and take the collection as their first argument. No
 * request is sent until you call `send`.
 *
 *     const batch = app.batch()
 *     const order = batch.create(orders, { total: 12.5 })
 *     batch.update(items, 'lamp', {}, { add: { stock: -1 }, if: ql`stock >= 1` })
 *     batch.connect(order, 'of', items.ref('lamp'))
 *     await batch.send()
 */
declare class Batch {
    private readonly app;
    /**
     * Creates an entity and returns a placeholder reference for use in the same batch. The
     * placeholder's `uuid` can also be used as a property value.
     */
    create<T extends object>(collection: Collection<T>, entity: New<T>): Ref;
    /** Updates an entity. `options.add` increments numeric properties by the given amounts. */
    update<T extends object>(collection: Collection<T>, id: Id, changes: Changes<T>, options?: BatchCondition & {
        add?: Increments<T>;
    }): void;
    /** Updates an entity, or creates it if it does not exist. */
    upsert<T extends object>(collection: Collection<T>, id: Id, properties: Changes<T>, options?: {
        add?: Increments<T>;
    }): void;
    /** Deletes an entity. */
    delete<T extends object>(collection: Collection<T>, id: Id, options?: BatchCondition): void;
    /** Makes the batch fail unless the entity exists and meets the conditions. Writes nothing. */
    check<T extends object>(collection: Collection<T>, id: Id, options?: BatchCondition): void;
    /** Creates a connection named `verb` between two entities. */
    connect(from: Ref, verb: string, to: Ref): void;
    /** Deletes a connection between two entities. */
    disconnect(from: Ref, verb: string, to: Ref): void;
    /**
     * Sends the batch and returns one result per operation. If an operation is rejected, nothing is
     * applied and the error's `operation` property is the operation's zero-based index.
     */
    send(options?: RequestOptions): Promise<Result[]>;
    private add;
}
/** The properties of a team. */
declare interface TeamProperties {
    /** The display name. It is not unique and does not identify the team. */
    name: string;
    [property: string]: any;
}
/** A team. `metadata.role` is the caller's role, which is absent if the caller is not a member. */
declare type Team = Entity<TeamProperties> & {
    readonly metadata: {
        readonly role?: string;
    };
};
/** A team member: the user's public properties, with the user's role in `metadata.role`. */
declare interface Member {
    readonly uuid: string;
    readonly type: string;
    readonly metadata: {
        readonly role: string;
        readonly [name: string]: unknown;
    };
    [property: string]: any;
}
/** An open invitation to join a team. */
declare interface Invitation {
    readonly uuid: string;
    readonly type: 'invitation';
    /** The UUID of the team. */
    readonly team: string;
    /** The name of the team. Only `Invitations.all` returns this property. */
    readonly teamName?: string;
    readonly email: string;
    readonly role: string;
    /** The creation time in milliseconds since the Unix epoch. `expires` uses the same unit. */
    readonly created: number;
    readonly expires: number;
}
/** A list of teams, members or invitations, for `live` or the React hook `useLiveQuery`. */
declare class TeamQuery<Row extends object> {
    /** Like `Query.live`. The list is empty while the signed-in user may not read it. */
    live(callback: (rows: Row[]) => void, onError?: (error: Error) => void): () => void;
}
/**
 * The teams of an application that has the `teams` setting. Identify a team, a member or an
 * invitation by its UUID or by the object itself; names are not accepted.
 *
 * Methods throw a `NotFoundError` if the caller is not a member of the team, and a
 * `NotAllowedError` if they require a team admin and the caller has another role.
 */
declare class Teams {
    private readonly app;
    /** Creates a team with the signed-in user as its admin. */
    create(properties: TeamProperties, options?: RequestOptions): Promise<Team>;
    /** Returns all teams of the signed-in user. */
    all(options?: RequestOptions): Promise<Team[]>;
    /** Returns a live query for the teams of the signed-in user. */
    query(): TeamQuery<Team>;
    /** Returns a live query for the members of a team. */
    membersQuery(team: Id): TeamQuery<Member>;
    /** Returns a live query for the open invitations of a team, which only team admins can read. */
    invitationsQuery(team: Id): TeamQuery<Invitation>;
    /** Returns a team, or `undefined` if it does not exist or the caller is not a member. */
    get(team: Id, options?: RequestOptions): Promise<Team | undefined>;
    /** Updates the given properties and leaves the others unchanged. Requires a team admin. */
    update(team: Id, changes: Changes<TeamProperties>, options?: RequestOptions): Promise<Team>;
    /** Deletes a team and its invitations. Requires a team admin. */
    delete(team: Id, options?: RequestOptions): Promise<void>;
    /** Removes the signed-in user from a team. Throws a `ConflictError` for the last team admin. */
    leave(team: Id, options?: RequestOptions): Promise<void>;
    /**
     * Sends an invitation by email, replacing any earlier invitation for the same team and address.
     * `role` defaults to `member`. Requires a team admin.
     */
    invite(team: Id, email: string, role?: string, options?: RequestOptions): Promise<Invitation>;
    /** Returns all open invitations of a team. Requires a team admin. */
    invitations(team: Id, options?: RequestOptions): Promise<Invitation[]>;
    /** Revokes an invitation. Requires a team admin. */
    revoke(team: Id, invitation: Id, options?: RequestOptions): Promise<void>;
    /** Returns all members of a team. */
    members(team: Id, options?: RequestOptions): Promise<Member[]>;
    /**
     * Changes a member's role and returns the member. Requires a team admin. Throws a `ConflictError`
     * if the change would demote the last team admin.
     */
    setRole(team: Id, member: Id, role: string, options?: RequestOptions): Promise<Member>;
    /** Removes a member. Requires a team admin. Throws a `ConflictError` for the last team admin. */
    remove(team: Id, member: Id, options?: RequestOptions): Promise<void>;
}
/**
 * The team invitations that were sent to the signed-in user's email address.
 *
 * `accept` and `decline` take an element of `all()` or the link from the invitation email, whose
 * fragment has the parameters `invitation` and `token`. They throw a `TypeError` if a link lacks
 * them, and a `NotFoundError` if the invitation is invalid for the caller for any reason.
 */
declare class Invitations {
    private readonly app;
    /**
     * Returns the names in an invitation link, without sending a request. Use them only for display,
     * because anyone can edit a link. A name is undefined if users cannot see it.
     */
    describe(link: string): {
        teamName?: string;
        inviterName?: string;
    };
    /**
     * Returns all open invitations. The user must have proven their email address, for example with a
     * password reset. The confirmation link after sign-up is not sufficient.
     */
    all(options?: RequestOptions): Promise<Invitation[]>;
    /** Accepts an invitation and returns the team. */
    accept(invitation: string | {
        readonly uuid: string;
    }, options?: RequestOptions): Promise<Team>;
    /** Declines an invitation, which deletes it. */
    decline(invitation: string | {
        readonly uuid: string;
    }, options?: RequestOptions): Promise<void>;
    private respond;
}
/** The names of the functions of the given kinds that the module `F` exports. */
declare type FunctionName<F, Kind = 'query' | 'mutation' | 'action'> = 0 extends 1 & F ? string : {
    [N in keyof F]: F[N] extends {
        readonly kind: Kind;
    } ? N : never;
}[keyof F] & string;
/** The argument and result types of the function `N`, which are `any` if `F` is `any`. */
declare type FunctionSignature<F, N> = 0 extends 1 & F ? {
    args: any;
    result: any;
} : F[N & keyof F] extends {
    readonly signature?: (args: infer A) => infer R;
} ? {
    args: A;
    result: R extends void ? null : R;
} : never;
/** The arguments of the function `N` of the module `F`. */
declare type FunctionArgs<F, N> = FunctionSignature<F, N>['args'];
/** The result of calling the function `N` of the module `F`. */
declare type FunctionResult<F, N> = FunctionSignature<F, N>['result'];
/** The parameters of `App.call` after the name. The arguments are optional if `{}` is valid. */
declare type CallParameters<F, N> = {} extends FunctionSignature<F, N>['args'] ? [args?: FunctionSignature<F, N>['args'], options?: RequestOptions] : [args: FunctionSignature<F, N>['args'], options?: RequestOptions];
/** The deployed functions of an application. Times are in milliseconds since the Unix epoch. */
declare interface Bundle {
    number: number;
    deployed: number;
    functions: {
        name: string;
        kind: 'query' | 'mutation' | 'action' | 'endpoint' | 'before' | 'after' | 'migration';
        allow?: 'anyone' | 'users' | string[];
        /** The paths of an endpoint on the application's site. */
        paths?: string[];
        args?: object;
        collection?: string;
        cron?: string;
    }[];
}
/** An entry in the function log. */
declare interface FunctionRun {
    id: string;
    /** The time at which the run ended. */
    time: number;
    node: string;
    function: string;
    /** `unknown` means that a queued call named a function that is not deployed. */
    kind: Bundle['functions'][number]['kind'] | 'email' | 'unknown';
    /** `guest`, `admin`, `user:{username}`, `trigger`, `schedule`, `cron` or `migration`. */
    caller: string;
    outcome: 'ok' | 'rejected' | 'failed' | 'overloaded';
    durationMs: number;
    attempts: number;
    error?: string;
    stack?: string;
    console: {
        level: string;
        text: string;
    }[];
}
/** A scheduled call, a trigger or an email. For an email, `function` is `_email`. */
declare interface QueuedCall {
    id: string;
    function: string;
    state: 'waiting' | 'retrying' | 'failed';
    due: number;
    attempts: number;
    lastError?: string;
}
/** A data migration. Times are in milliseconds since the Unix epoch. */
declare interface Migration {
    name: string;
    collection: string;
    /**
     * `pending` means that the next deployment of the functions runs the migration, and `failed` that
     * an earlier release left it half done.
     */
    state: 'pending' | 'running' | 'finished' | 'failed';
    /** The number of entities in the collection when the migration finished. */
    processed?: number;
    /** The number of entities that the migrations of its deployment changed. */
    changed?: number;
    started?: number;
    finished?: number;
    error?: string;
}
/** Manages the functions of an application. Create one with `Management.functions`. */
declare class Functions {
    private readonly management;
    private readonly path;
    private readonly deployments;
    private send;
    /**
     * Replaces all functions. `code` is one ES module that imports only `trellis`. If it has new
     * migrations, the method waits for their build like `Deployments.wait`. `allowDestructive` is
     * required to migrate stored entities, to omit a migration that has run, or if queued calls would
     * fail.
     */
    deploy(bundle: {
        code: string;
        sourceMap?: string;
    }, options?: WaitOptions & Pick<DeployOptions, 'allowDestructive'>): Promise<Bundle>;
    /** Returns the deployed functions and their code. Throws a `NotFoundError` if there are none. */
    deployment(options?: RequestOptions): Promise<Bundle & {
        code: string;
        sourceMap: string;
    }>;
    /** Removes all functions. `allowDestructive` is required if they have queued calls. */
    undeploy(options?: RequestOptions & Pick<DeployOptions, 'allowDestructive'>): Promise<void>;
    /**
     * Returns runs, oldest first, and the nodes that did not respond. `since` is inclusive; without
     * it, the result has the newest runs. `limit` defaults to 100 and is at most 1,000.
     */
    logs(query?: {
        function?: string;
        outcome?: FunctionRun['outcome'];
        since?: number;
        limit?: number;
    }, options?: RequestOptions): Promise<{
        runs: FunctionRun[];
        unreachable: string[];
    }>;
    /** Returns one page of queued and failed calls, and a cursor if there are more. */
    calls(query?: {
        state?: QueuedCall['state'];
        limit?: number;
        cursor?: string;
    }, options?: RequestOptions): Promise<{
        calls: QueuedCall[];
        cursor: string | undefined;
    }>;
    /** Retries a failed call. */
    retryCall(id: string, options?: RequestOptions): Promise<void>;
    /** Deletes a queued or failed call. */
    deleteCall(id: string, options?: RequestOptions): Promise<void>;
    /** Returns the data migrations in the order in which they run. */
    migrations(options?: RequestOptions): Promise<Migration[]>;
    /** Returns the names of the secrets. Their values cannot be read. */
    secrets(options?: RequestOptions): Promise<string[]>;
    /** Creates or replaces a secret. */
    setSecret(name: string, value: string, options?: RequestOptions): Promise<void>;
    /** Deletes a secret. */
    deleteSecret(name: string, options?: RequestOptions): Promise<void>;
}
/** A token from an identity provider. The property depends on the provider's type. */
declare type ProviderToken = {
    id_token: string;
    /** Apple's code, with which the server revokes the authorization of a deleted user. */
    authorization_code?: string;
} | {
    github_access_token: string;
} | {
    fb_access_token: string;
} | {
    fq_access_token: string;
} | {
    ping_access_token: string;
};
/** An account at an identity provider with which the user can sign in. */
declare interface LinkedProvider {
    readonly id: string;
    /** The provider's name in the application, such as `google`. */
    readonly provider: string;
    readonly issuer?: string;
    /** The user's ID at the provider. */
    readonly subject: string;
    readonly email?: string;
    /** The time of linking, in milliseconds since the Unix epoch. */
    readonly created?: number;
}
/**
 * Lists, links and unlinks the signed-in user's identity providers. Linking one turns an anonymous
 * user into a full account.
 */
declare class Providers {
    private readonly app;
    all(): Promise<LinkedProvider[]>;
    /**
     * Links the account that an ID token or access token of the provider belongs to. Throws a
     * `DuplicateError` if another user has linked that account.
     */
    link(provider: string, token: string, proof?: Reauthentication): Promise<LinkedProvider>;
    /** Redirects the browser to the provider. Call `finishLink` on the page that it returns to. */
    linkWithRedirect(redirect: Redirect & {
        provider: string;
    }): Promise<void>;
    /**
     * Completes `linkWithRedirect` if the browser has just returned from the provider, and otherwise
     * returns `undefined`. If it fails because `proof` is missing or wrong, you can call it again.
     */
    finishLink(proof?: Reauthentication): Promise<LinkedProvider | undefined>;
    /** Unlinks a provider, unless it is the user's last way to sign in. */
    unlink(provider: string | LinkedProvider, proof?: Reauthentication): Promise<void>;
    private add;
    /** The key includes the user's UUID, so that another user cannot finish the link. */
    private storageKey;
}
/**
 * Who gets a push notification: the devices of a user or of a group's members, one device, or all
 * devices. Each is identified by its name or UUID.
 */
declare type Recipients = {
    user: string;
} | {
    group: string;
} | {
    device: string;
} | 'everyone';
/** A push notification. It needs a `title`, a `body` or `payloads`. */
declare interface PushMessage {
    title?: string;
    body?: string;
    /** A web address, a link to an app, or a path that starts with `/`. */
    url?: string;
    /** Values that the app receives with the notification. */
    data?: Properties;
    /** Native payloads by the name of the notifier. They exclude the four properties above. */
    payloads?: Record<string, unknown>;
    /** When to send the notification, in Unix milliseconds. */
    deliver?: number;
    /** When to stop trying, in Unix milliseconds. */
    expire?: number;
    priority?: 'high' | 'normal';
    /** Whether successful deliveries also get a receipt. */
    debug?: boolean;
    saveReceipts?: boolean;
}
/** A stored push notification. */
declare type PushNotification = Entity<PushMessage & {
    state: 'CREATED' | 'SCHEDULED' | 'STARTED' | 'FINISHED' | 'CANCELED' | 'EXPIRED' | 'FAILED';
    statistics?: {
        sent: number;
        errors: number;
    };
    errorMessage?: string;
}>;
/** The properties of an application user. */
declare interface UserProperties {
    username: string;
    email?: string;
    /**
     * Whether a confirmation link for `email` was opened. Changing the address resets this flag. To
     * trust the address, use `App.isEmailVerified`.
     */
    confirmed?: boolean;
    name?: string;
    picture?: string;
    [property: string]: any;
}
declare type User = Entity<UserProperties>;
/**
 * The names that `collection` accepts: any string, or only the keys of `C` if it has a symbol index
 * signature. The generated `Collections` has one if `autoCreateCollections` is false.
 */
declare type CollectionName<C> = symbol extends keyof C ? keyof C & string : string;
/**
 * A client for one application, with access to its users and collections.
 *
 * To type each collection, generate a `Collections` interface with `trellis types` and call
 * `new App<Collections>(url)`. To also type `call`, add the module of your functions:
 * `new App<Collections, typeof import('./functions')>(url)`.
 *
 *     const app = new App('https://api.example.com/acme/todo')
 *     const todos = app.collection('todos')
 */
declare class App<C extends {
    [N in keyof C]: object;
} = {}, F = any> extends Client<User> {
    private anonymousSignIn;
    /**
     * Creates a client. `url` has the form `https://SERVER/ORGANIZATION/APPLICATION`. In a browser it
     * can also be a path, such as `/acme/todo`. Throws a `TypeError` if the URL is invalid.
     */
    constructor(url: string | URL, options?: Options);
    /**
     * Returns the collection with the given name, without sending a request. The server creates a
     * collection when its first entity is written.
     */
    collection<N extends keyof C & string>(name: N): Collection<C[N]>;
    collection<T extends object = Properties>(name: CollectionName<C>): Collection<T>;
    /** The `users` collection. `users.get('me')` returns the signed-in user. */
    get users(): Collection<UserProperties>;
    /** The signed-in user's teams. Requires the application setting `teams`. */
    get teams(): Teams;
    /** The team invitations that were sent to the signed-in user. */
    get invitations(): Invitations;
    get sessions(): Sessions;
    /** The identity providers with which the signed-in user can sign in. */
    get providers(): Providers;
    /** Whether the signed-in user was created by `signInAnonymously` and has not been upgraded. */
    get isAnonymous(): boolean;
    /**
     * Whether a user's `email` is proven to belong to the holder of the account. `user` is a UUID or
     * a username, and defaults to the signed-in user. Only administrators can check other users.
     */
    isEmailVerified(user?: string): Promise<boolean>;
    /**
     * Signs in with a token that the app has obtained from an identity provider, for example with a
     * native SDK. Like `signIn`, it throws an `MfaRequiredError` if the account needs a second factor.
     */
    signInWithProvider(provider: string, token: ProviderToken): Promise<User>;
    /**
     * Creates an anonymous user and signs them in. If a user is already signed in, it returns that
     * user instead, because an anonymous user cannot return to a session that was replaced.
     */
    signInAnonymously(): Promise<User>;
    /**
     * Turns the anonymous user into a full account with the same UUID and data. If the account
     * requires activation, such as email verification, `activated` is false and the user is signed out.
     */
    upgrade(account: {
        email: string;
        password: string;
        username?: string;
        /** Properties to add to the user, such as those that the schema of `users` requires. */
        profile?: Record<string, unknown>;
    }): Promise<{
        activated: boolean;
    }>;
    /**
     * Creates a user and signs them in. `username` defaults to `email`.
     *
     * If the account requires activation, such as email verification, the user is returned with
     * `activated: false` and is not signed in.
     */
    signUp(user: Partial<UserProperties> & {
        password: string;
    }, options?: RequestOptions): Promise<User>;
    /**
     * Calls a query, a mutation or an action, and returns its result. `args` defaults to `{}`. Throws
     * a `RejectedError` if the function throws a `Rejection`, and a `FunctionFailedError` if it fails.
     *
     * Retries use the same idempotency key, so a mutation takes effect at most once. Because an action
     * can run for 5 minutes, the client waits that long for a response; pass a `signal` to wait less.
     */
    call(name: 0 extends 1 & F ? string : never, args?: unknown, options?: RequestOptions): Promise<any>;
    /** Calls a function, with the argument and result types from the module `F`. */
    call<N extends FunctionName<F>>(name: N, ...rest: CallParameters<F, N>): Promise<FunctionResult<F, N>>;
    /**
     * Subscribes to a query function. Calls `callback` with its result initially and whenever the
     * result changes. A `Rejection` or a failure of the function ends the subscription. See
     * `Query.live` for `onError` and the returned function.
     */
    live(name: 0 extends 1 & F ? string : never, args: unknown, callback: (result: any, status: LiveStatus) => void, onError?: (error: Error) => void): () => void;
    /** Subscribes to a query function, with the argument and result types from the module `F`. */
    live<N extends FunctionName<F, 'query'>>(name: N, args: FunctionArgs<F, N>, callback: (result: FunctionResult<F, N>, status: LiveStatus) => void, onError?: (error: Error) => void): () => void;
    /**
     * Stores a device's push token for a notifier, and links the device to the signed-in user until
     * their session is revoked. Call it after each sign-in. `device` is a random UUID that the app
     * stores and keeps secret. For Web Push, `token` is the browser's subscription.
     */
    registerDevice(device: string, notifier: string, token: string | object): Promise<void>;
    /** Sends a push notification. It returns once the notification is stored, before its delivery. */
    notify(to: Recipients, message: PushMessage, options?: RequestOptions): Promise<PushNotification>;
    /** Starts a batch: a set of operations that are applied atomically. */
    batch(): Batch;
    /** Returns a new time-ordered UUID (version 7). Pass it to `upsert` to create an entity. */
    newUuid(): string;
}
/** The releases and host names of a static site. */
declare interface SiteStatus {
    /** The number of the active release, or 0 if there is none. */
    active: number;
    hosts: string[];
    /** The configured URL of the API, if any. The site has the same scheme and port. */
    baseUrl?: string;
    /** The stored releases, newest first. */
    releases: {
        number: number;
        deployed: number;
        files: number;
        size: number;
    }[];
}
/** The numbers of files in which an archive differs from the active release. */
declare interface SiteChanges {
    added: number;
    changed: number;
    removed: number;
    /** Skipped files, and rules that may not work as intended. */
    warnings?: string[];
}
/** Manages the static site of an application. Obtain an instance from `Management.site`. */
declare class Site {
    private readonly management;
    private readonly path;
    private send;
    /**
     * Deploys a tar archive, which may be compressed with gzip, and returns the release's number.
     * Skipped files and ineffective rules are reported to `onWarning`, by default `console.warn`.
     */
    deploy(archive: Blob, options?: RequestOptions & {
        onWarning?: (warning: string) => void;
    }): Promise<number>;
    /**
     * Uploads an archive as the inactive release, and replaces any earlier one. Pass `release` as the
     * `site` of a deployment to activate it together with settings and functions.
     */
    upload(archive: Blob, options?: RequestOptions): Promise<SiteChanges & {
        release: number;
    }>;
    /** Validates an archive and counts the files that differ from the active release. */
    check(archive: Blob, options?: RequestOptions): Promise<SiteChanges>;
    /** Returns the releases and host names. */
    status(options?: RequestOptions): Promise<SiteStatus>;
    /** Activates a release, by default the one that the active one replaced. Returns its number. */
    rollBack(release?: number, options?: RequestOptions): Promise<number>;
    /** Removes all releases. */
    undeploy(options?: RequestOptions): Promise<void>;
}
/** The parts of a deployment. An omitted part stays as it is. */
declare interface DeploymentParts {
    config?: Config;
    /** `code` is one ES module that imports only `trellis`. */
    functions?: {
        code: string;
        sourceMap?: string;
    };
    /** The number of a release, from `Site.upload`. */
    site?: number;
}
/** Options for `Deployments.create`. */
declare interface DeployOptions extends RequestOptions {
    /** Checks the stored entities and reports the changes, but applies nothing. */
    dryRun?: boolean;
    /** Drops the collections, roles, providers and webhooks that the configuration omits. */
    prune?: boolean;
    /**
     * Permits destructive changes, including migrations of stored entities, and schemas that stored
     * entities violate. They otherwise fail with a `ConflictError` whose code is
     * `confirmation_required`.
     */
    allowDestructive?: boolean;
    /**
     * Permits changes that widen the access to the sampled entities, or remove a protection. They
     * otherwise fail in the same way, even with `allowDestructive`.
     */
    allowWidening?: boolean;
    /**
     * The `etag` from `getConfig`. If the configuration has changed since then, the request fails
     * with a `ChangedError`.
     */
    ifMatch?: string;
}
/** Options for waiting for a deployment. Aborting the wait does not cancel the deployment. */
declare interface WaitOptions extends RequestOptions {
    /** Called about twice per second while the deployment is building. */
    onBuild?: (deployment: Deployment) => void;
}
/** A change of settings, functions or the site. Times are in milliseconds since the Unix epoch. */
declare interface Deployment {
    /** Absent if nothing changes, and for a dry run that needs no build. */
    id?: number;
    /** `passed` is the success of a dry run. A `failed` deployment has changed nothing. */
    state: 'building' | 'active' | 'failed' | 'passed';
    dryRun?: boolean;
    by?: string;
    created?: number;
    finished?: number;
    /** The collections whose settings or entities change. */
    collections?: string[];
    /** The number of the activated functions. */
    bundle?: number;
    /** The number of the activated site release. */
    release?: number;
    /** Absent if no entities had to be checked. */
    progress?: {
        scanned: number;
        total: number;
    };
    /** The cause of a failure, or a setting that an active deployment could not apply. */
    error?: string;
    violations?: {
        count: number;
        /** The number of violations that `allowDestructive` waives. */
        tolerable: number;
        /** The first ten violations. */
        first: {
            collection: string;
            uuid: string;
            reason: string;
        }[];
    };
}
/** One difference between the application and a deployment. */
declare interface ConfigChange {
    path: string;
    from?: unknown;
    to?: unknown;
    destructive: boolean;
    /** Whether the change removes a protection, and therefore needs `allowWidening`. */
    widening?: boolean;
    /** Why the change is destructive, with a remedy. Absent if that is evident. */
    reason?: string;
}
/** The number of sampled entities that a caller can read, update and delete. */
declare interface OperationCounts {
    read: number;
    update: number;
    delete: number;
}
/** One row of the access report. The sample has the oldest 100 and the newest 100 entities. */
declare interface CollectionAccess {
    collection: string;
    /** The number of evaluated entities. */
    sampled: number;
    guest: OperationCounts;
    /** A user who has just signed up. */
    newUser: OperationCounts;
    /** The number of sampled entities on which a deployment gives either caller another operation. */
    widened: number;
    /** The number of sampled entities that some user can delete through a cascade. */
    cascaded: number;
    /** Whether a part of the sample was not evaluated. */
    incomplete: boolean;
}
/** A new deployment and its changes. */
declare interface DeploymentResult extends Deployment {
    changes: ConfigChange[];
    /** The migrations that the deployment runs, in order. */
    migrations?: {
        name: string;
        collection: string;
    }[];
    /** The resources that the configuration omits and the server keeps. */
    unmanaged: string[];
    warnings: string[];
    /** The access report for the new settings. Absent if the deployment has no `config`. */
    access?: CollectionAccess[];
}
/** Manages the deployments of an application. Obtain an instance from `Management.deployments`. */
declare class Deployments {
    private readonly management;
    private readonly path;
    private send;
    /**
     * Submits a deployment, which takes effect completely or not at all. The server waits for a build
     * of at most 1,000 entities, and reports its failure as a `ConflictError` with `data`. A larger
     * build has the state `building`; pass the result to `wait`.
     */
    create(parts: DeploymentParts, options?: DeployOptions): Promise<DeploymentResult>;
    /** Returns one of the last 20 deployments. */
    get(id: number, options?: RequestOptions): Promise<Deployment>;
    /** Returns the last 20 deployments, newest first. */
    list(options?: RequestOptions): Promise<Deployment[]>;
    /** Makes a building deployment fail. Throws a `ConflictError` if it is already active. */
    cancel(id: number, options?: RequestOptions): Promise<Deployment>;
    /**
     * Waits until a deployment is no longer building, and returns it with its final state. Like
     * `create`, it reports a failure as a `ConflictError` with `data`.
     */
    wait<D extends Deployment>(deployment: D, { onBuild, signal }?: WaitOptions): Promise<D>;
}
/** An administrator account. */
declare interface Admin {
    uuid: string;
    username: string;
    name: string;
    email: string;
    [property: string]: any;
}
/** A new organization and its first administrator. */
declare interface NewOrganization {
    organization: string;
    username: string;
    name: string;
    email: string;
    password: string;
}
/** The settings of a collection. In `Management.configure`, `null` removes a setting. */
declare interface CollectionSettings {
    /** The properties that users cannot set, change or remove. */
    readOnly?: string[] | null;
    /** For `users` and `groups`, the custom properties that users can write, or `['*']`. */
    writable?: string[] | null;
    /** Like `writable`, for properties that rules may read although users choose their values. */
    choices?: string[] | null;
    /** The properties that users can set only when they create an entity. */
    immutable?: string[] | null;
    /** The properties that users can neither read nor write. */
    hidden?: string[] | null;
    /** For `users` only: the properties that form a user's public profile. */
    public?: string[] | null;
    /** The values of properties that a new entity lacks. */
    defaults?: Properties | null;
    /** The unique keys. Each key is a list of properties. Strings ignore case unless it is `exact`. */
    unique?: (string[] | {
        properties: string[];
        exact?: boolean;
    })[] | null;
    /** Whether `name` is unique in the whole collection. */
    uniqueName?: boolean | null;
    /** The properties that hold the UUID of another entity, by property name. */
    references?: Record<string, {
        /** The collection of the target. */
        collection: string;
        /** Whether the property holds an array of UUIDs. `clear` then removes only one element. */
        list?: boolean;
        /** The effect of deleting the target. Defaults to `restrict`. */
        onDelete?: 'restrict' | 'cascade' | 'clear';
        /** The properties that must be equal in the entity and its target. */
        match?: string[];
        /** For a reference to `users`: the property that references a group of the target user. */
        memberOf?: string;
    }> | null;
    /**
     * The properties that the server numbers 1, 2, 3, by property name. `per` names an immutable
     * reference and gives each of its targets a separate counter.
     */
    sequences?: Record<string, {
        per?: string;
    }> | null;
    /** The properties that have an index for `search`. */
    search?: string[] | null;
    /** The properties that have an index for `near`. Writes and queries must match `dimensions`. */
    vectors?: (string | {
        property: string;
        dimensions: number;
    })[] | null;
    /** The properties that have an index for `contains`. Fewer make writes cheaper. */
    words?: 'all' | 'none' | string[] | null;
    /** The allowed thumbnail sizes: `'100x100'` crops, and `'800x600f'` fits. */
    thumbnails?: string[] | null;
    /** The maximum size of a user or device that a guest writes, including its file. */
    guestBytes?: number | null;
    /** The maximum size of an entity that a user or guest writes, excluding its file. */
    entityBytes?: number | null;
    /** Whether guests can read the entities that the read rule allows. No role changes. */
    guestRead?: boolean | null;
    /** False permanently makes a name such as `events` a data collection. The built-in one moves to `_events`. */
    builtIn?: boolean;
    /**
     * Set by the server. `building` and `failed` describe the collection's last deployment.
     * `checking` means that the server is checking the stored entities, and `invalid` that restored
     * or older ones violate a constraint.
     */
    readonly status?: {
        readonly state: 'building' | 'checking' | 'failed' | 'invalid' | 'ready';
        /** The ID of the deployment that is building or has failed. */
        readonly deployment?: number;
        /** The UUIDs of entities that violate the settings. */
        readonly examples?: string[];
    };
    /** Other settings, such as `rules`, `stamp`, `schema` and `indexes`. */
    [setting: string]: any;
}
/** The declarative configuration of an application. An omitted setting takes its default. */
declare interface Config {
    version: number;
    /** Required unless the application is open by default, where setting it makes the choice. */
    access?: 'owner' | 'open';
    /** Whether users can create collections. By default, only if `collections` lists none. */
    autoCreateCollections?: boolean;
    teams?: {
        roles?: string[];
        invitationUrl?: string;
    };
    collections?: Record<string, CollectionSettings>;
    /** Other settings, such as `auth`, `roles` and `webhooks`. */
    [setting: string]: any;
}
/** Totals for the runs of a query that examined many keys per result. */
declare interface InefficientQuery {
    collection: string;
    /** The query, with a question mark in place of each value. */
    query: string;
    /** Whether the callers were subject to the read rule. */
    underRule: boolean;
    runs: number;
    examined: number;
    returned: number;
    lastRun: number;
    /** The lists contain the elements to add to the collection settings of the same names. */
    advice: {
        message: string;
        indexes?: string[][];
        search?: string[];
        vectors?: string[];
        words?: string[];
        fields?: string[];
        building?: boolean;
    };
}
/** The storage quotas and usage of an application, in bytes. A quota of 0 is unlimited. */
declare interface Quota {
    /** The quota of the application. */
    bytes: number;
    /** The quota of each user. */
    userBytes: number;
    used: number;
    /** The part of `used` that files and site releases use. */
    usedByFiles: number;
    /** The separate limits on data that `used` omits, by name. Present if there is a quota. */
    allowances?: Record<string, {
        bytes: number;
        used: number;
    }>;
    /** Whether existing data is still being counted. If it is, quotas are not enforced. */
    counting: boolean;
}
/** The definition of an API key. It has either `fullAccess`, or permissions and roles. */
declare interface NewApiKey {
    name: string;
    fullAccess?: boolean;
    /** Path permissions, such as `get:/orders/*`. */
    permissions?: string[];
    /** The names of the application's roles, whose current permissions the key has. */
    roles?: string[];
    /**
     * True exempts a limited key from row-level rules within its permissions. With false, they treat
     * it as a guest. Required if the key can reach a collection with rules.
     */
    bypassRules?: boolean;
    /** The expiration time, in Unix milliseconds. */
    expires?: number;
}
/**
 * A client for the management API, which administers organizations and applications.
 *
 *     const management = new Management('https://api.example.com')
 *     await management.signIn('dana', 's3same')
 *     await management.createApplication('acme', { name: 'todo', access: 'owner' })
 */
declare class Management extends Client<Admin> {
    private readonly server;
    private readonly options;
    constructor(server: string | URL, options?: Options);
    get sessions(): Sessions;
    /**
     * Creates an organization and signs in as its owner. The organization includes an application
     * named `sandbox`, which local callers of a loopback server can use without signing in.
     */
    createOrganization(organization: NewOrganization, options?: RequestOptions): Promise<Admin>;
    /** Returns the names of the signed-in administrator's organizations. */
    organizations(options?: RequestOptions): Promise<string[]>;
    /** Deletes an organization and its applications. It can be restored during the grace period. */
    deleteOrganization(organization: string, options?: RequestOptions): Promise<void>;
    /** Restores a deleted organization and gives it a new client secret. */
    restoreOrganization(organization: string, options?: RequestOptions): Promise<void>;
    /**
     * Creates an application. By default, its `access` is `owner`, so users can access only their own
     * entities.
     */
    createApplication(organization: string, application: {
        name: string;
        access?: 'owner' | 'open';
    }, options?: RequestOptions): Promise<App>;
    /** Returns the names of an organization's applications. */
    applications(organization: string, options?: RequestOptions): Promise<string[]>;
    /**
     * Deletes an application. It can be restored during the grace period, unless the superuser sets
     * `purge`.
     */
    deleteApplication(organization: string, application: string, { purge, ...options }?: RequestOptions & {
        purge?: boolean;
    }): Promise<void>;
    /**
     * Sets an application's access mode, and returns the collections whose missing rules a switch to
     * `owner` has closed. If users or groups have their own permissions or roles, that switch throws
     * a `ConflictError` unless `grants` is set.
     */
    setAccess(organization: string, application: string, change: {
        access: 'owner' | 'open';
        grants?: 'revoke' | 'keep';
    }, options?: RequestOptions): Promise<{
        closed: string[];
    }>;
    /** Creates an API key of an application. The key cannot be retrieved again. */
    createApiKey(organization: string, application: string, definition: NewApiKey, options?: RequestOptions): Promise<{
        id: string;
        key: string;
    }>;
    /** Revokes an API key of an application, and closes its live queries. */
    revokeApiKey(organization: string, application: string, id: string, options?: RequestOptions): Promise<void>;
    /** Returns an application's configuration and its version, for use as `ifMatch`. */
    getConfig(organization: string, application: string, options?: RequestOptions): Promise<{
        config: Config;
        etag: string;
    }>;
    /**
     * Reports how many sampled entities of each collection a guest and a new user can read, update
     * and delete. The warnings name rules that expose the children of unreadable entities.
     */
    accessReport(organization: string, application: string, options?: RequestOptions): Promise<{
        access: CollectionAccess[];
        warnings: string[];
    }>;
    /** Deploys a configuration, waits for its build, and returns the changes. See `Deployments`. */
    applyConfig(organization: string, application: string, config: Config, options?: DeployOptions & WaitOptions): Promise<DeploymentResult>;
    /**
     * Permanently deletes a collection with its entities, files and settings. Users lose access
     * immediately, and the server deletes the data in the background. Throws a `ConflictError` if a
     * webhook or another collection's reference names the collection.
     */
    dropCollection(organization: string, application: string, name: string, options?: RequestOptions): Promise<void>;
    /** Downloads a snapshot of a collection as a table or JSON Lines, with hidden properties. */
    exportRows(organization: string, application: string, collection: string, { signal, ...options }: ExportOptions): Promise<Blob>;
    /**
     * Imports a CSV, .xlsx or JSON file, and waits for the job. Invalid rows are skipped, so check
     * `failed`. If the job fails, it throws a `ConflictError` whose `data` is the result.
     */
    importRows(organization: string, application: string, collection: string, file: Blob | Uint8Array | string, options: ImportOptions): Promise<ImportResult>;
    /** Returns an application's inefficient queries, and the nodes whose queries are missing. */
    getAdvice(organization: string, application: string, options?: RequestOptions): Promise<{
        queries: InefficientQuery[];
        unreachable: string[];
    }>;
    /** Returns the storage quotas and usage of an application. */
    getQuota(organization: string, application: string, options?: RequestOptions): Promise<Quota>;
    /**
     * Changes the given storage quotas of an application. The value 0 removes a quota. Only the
     * superuser can set `bytes`.
     */
    setQuota(organization: string, application: string, quotas: {
        bytes?: number;
        userBytes?: number;
    }, options?: RequestOptions): Promise<Quota>;
    /** Returns the bytes that count against the quota of a user, given a name or a UUID. */
    getUserUsage(organization: string, application: string, user: string, options?: RequestOptions): Promise<number>;
    /** Returns the deployments of an application, which change its settings, functions and site. */
    deployments(organization: string, application: string): Deployments;
    /** Returns the code, logs, queued calls and secrets of an application's functions. */
    functions(organization: string, application: string): Functions;
    /** Returns the releases of an application's static site. */
    site(organization: string, application: string): Site;
    /** Returns the unfinished resumable uploads of an application. */
    uploads(organization: string, application: string): Uploads;
    /** Returns an application client that uses the administrator's token and has full access. */
    app(organization: string, application: string): App;
    /**
     * Replaces the given settings of a collection, such as its rules, and returns all settings.
     * `null` removes a setting. In an `owner` application, a missing rule becomes `false`, except
     * that a missing `create` rule copies `update`.
     *
     * It waits for a build like `Deployments.wait`. Unlike a deployment, it permits every change
     * unless `allowDestructive` or `allowWidening` is given. It then permits only what they allow.
     */
    configure(organization: string, application: string, collection: string, settings: CollectionSettings, options?: WaitOptions & Pick<DeployOptions, 'allowDestructive' | 'allowWidening'>): Promise<CollectionSettings>;
}
export { App, type CollectionName, type User, type UserProperties };
export { Management, type Admin, type CollectionSettings, type Config, type InefficientQuery, type NewApiKey, type NewOrganization, type Quota, };
export type { ExportOptions, ImportOptions, ImportPreview, ImportResult };
export { ql, pattern, property, vector, type Ql, type Pattern, type Value };
export { playFile, type MediaElement, type PlayOptions };
export type { Client, Options, Redirect };
export type { ClientCredentials, Store, TokenSource };
export type { Aggregate, Changes, Collection, Condition, Entity, FileMetadata, FileUrlOptions, Id, Input, LiveStatus, New, Page, PendingOptions, PageOptions, Properties, Query, Ref, SignedUrl, SignOptions, };
export type { Batch, BatchCondition, Increments, Result };
export type { Invitation, Invitations, Member, Team, TeamProperties, TeamQuery, Teams, };
export type { CollectionAccess, ConfigChange, Deployment, DeploymentParts, DeploymentResult, Deployments, DeployOptions, OperationCounts, WaitOptions, };
export type { Site, SiteChanges, SiteStatus };
export type { UnfinishedUpload, Uploads };
export type { Bundle, FunctionArgs, FunctionName, FunctionResult, FunctionRun, Functions, Migration, QueuedCall, };
export type { Mfa, MfaSetup, MfaStatus, Passkey, Passkeys, Reauthentication, SessionInfo, Sessions, };
export type { PasskeyAuthenticator, PasskeyPrompt };
export type { LinkedProvider, Providers, ProviderToken };
export type { PushMessage, PushNotification, Recipients };
export type { Progress, RequestOptions };
export { TrellisError, InvalidError, NotFoundError, DuplicateError, ConflictError, ChangedError, SignInError, NotActivatedError, MfaRequiredError, PartialWriteError, NotAllowedError, SignedOutError, QuotaExceededError, TooManyRequestsError, UnavailableError, RejectedError, FunctionFailedError, type ErrorCode, };
