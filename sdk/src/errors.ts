import type { Deployment } from './deployments.js'

/** A machine-readable error code. A server may return codes that are not listed here. */
export type ErrorCode =
  | 'illegal_argument'
  | 'json_parse'
  | 'json_mapping'
  | 'null_argument'
  | 'not_supported'
  | 'not_acceptable'
  | 'request_too_large'
  | 'uri_too_long'
  | 'headers_too_long'
  | 'request_timeout'
  | 'bad_request'
  | 'not_found'
  | 'not_allowed'
  | 'not_implemented'
  | 'query_parse'
  | 'query_token'
  | 'too_many_direct_entities'
  | 'query_too_costly'
  | 'too_many_requests'
  | 'idempotency_key_reused'
  | 'unsupported_rest_operation'
  | 'unsupported_service_operation'
  | 'entity_not_found'
  | 'service_resource_not_found'
  | 'duplicate_unique_property_exists'
  | 'required_property_not_found'
  | 'property_type_conversion'
  | 'unexpected_entity_type'
  | 'entity_too_large'
  | 'forbidden_service_operation'
  | 'precondition_failed'
  | 'quota_exceeded'
  | 'connection'
  | 'organization_application_not_found'
  | 'management'
  | 'application_already_exists'
  | 'conflict'
  | 'last_admin'
  | 'entity_referenced'
  | 'confirmation_required'
  | 'invalid_reference'
  | 'collection_not_found'
  | 'unable_to_leave_organization'
  | 'unauthorized'
  | 'expired_token'
  | 'auth_bad_access_token'
  | 'auth_invalid'
  | 'authentication'
  | 'auth_invalid_credentials'
  | 'invalid_client'
  | 'invalid_grant'
  | 'invalid_request'
  | 'unauthorized_client'
  | 'mfa_required'
  | 'mfa_enrollment_required'
  | 'mfa_invalid_code'
  | 'account_exists'
  | 'identity_in_use'
  | 'last_sign_in_method'
  | 'reauth_required'
  | 'auth_invalid_username_or_password'
  | 'error_password_policy_violation'
  | 'recently_used_password'
  | 'rejected'
  | 'functions_disabled'
  | 'function_failed'
  | 'no_quorum'
  | 'overloaded'
  | 'disk_full'
  | 'timeout'
  | 'not_here'
  | 'stopping'
  | 'corrupt'
  | 'uncaught'
  | 'no_answer'
  | 'invalid_response'
  | 'user_not_activated'
  | 'user_disabled'
  | 'partial_write'
  | 'result_unavailable'
  | (string & {})

/** The base class of all server and network errors. The message is intended for developers. */
export class TrellisError extends Error {
  /** The dotted path of the duplicate or invalid property, such as `email` or `tags.0`. */
  declare readonly property?: string
  /** The entities that a bulk write changed before it failed. They remain changed. */
  declare readonly entities?: { uuid: string }[]
  /** One error for each item that a bulk write did not write. */
  declare readonly errors?: TrellisError[]
  /** The entity that an element of `errors` refers to, in a write by query. */
  declare readonly uuid?: string

  constructor(
    readonly code: ErrorCode,
    message: string,
    /** The HTTP status code, or 0 if no response was received. */
    readonly status = 0,
    /** The zero-based index of the rejected operation of a batch, or query of a stream. */
    readonly operation?: number,
    /** The number of seconds to wait before retrying, from the Retry-After header. */
    readonly retryAfter = 0,
    options?: { cause?: unknown },
  ) {
    super(message, options)
  }
}

/** The request is invalid. Retrying it unchanged will fail again. */
export class InvalidError extends TrellisError {}
/** The resource does not exist, or the caller cannot read it. */
export class NotFoundError extends TrellisError {}
/** A name, username or email address is already in use. */
export class DuplicateError extends TrellisError {}
/**
 * The request conflicts with the current state. The code is `last_admin` if a team would lose its
 * last admin, `entity_referenced` if a reference prevents the write, `confirmation_required` if a
 * destructive change lacks `allowDestructive`, and otherwise `conflict`, for example if a deployment
 * fails, or while a build, drop or cascade is in progress. The client does not retry the request.
 */
export class ConflictError extends TrellisError {
  /** The deployment that has failed, with the entities that violate its settings. */
  declare readonly data?: Deployment
}
/** A precondition failed, for example after a concurrent update. Nothing was written. */
export class ChangedError extends TrellisError {}
/**
 * Sign-in failed. The code is `invalid_grant` if the credentials are wrong, `mfa_invalid_code` if
 * the second factor is wrong, and `user_disabled` if an administrator has disabled the account.
 */
export class SignInError extends TrellisError {}
/**
 * The password is correct, but the account is not activated: its email address is not verified, it
 * awaits approval, or it was deactivated. The code is `user_not_activated`.
 */
export class NotActivatedError extends SignInError {}
/**
 * The first factor is correct, but the sign-in needs another step. If the code is `mfa_required`,
 * call `signInWithMfa`. If it is `mfa_enrollment_required`, call `mfa.enroll` and `mfa.confirm`.
 */
export class MfaRequiredError extends SignInError {
  /** Identifies the sign-in for 10 minutes. It is not enumerable, so that logs omit it. */
  declare readonly mfaToken: string
}
/** The caller does not have permission for the operation. */
export class NotAllowedError extends TrellisError {}
/** The access token has expired or was revoked. The user must sign in again. */
export class SignedOutError extends NotAllowedError {}
/** The write exceeds the storage quota of the application or of a user, and had no effect. */
export class QuotaExceededError extends TrellisError {}
/** A rate limit was exceeded, and waiting for a retry would exceed `retryTimeout`. */
export class TooManyRequestsError extends TrellisError {}
/** No node completed the request in time. A write may or may not have been applied. */
export class UnavailableError extends TrellisError {}

/** A function or hook threw a `Rejection`, whose message is in `message`. */
export class RejectedError extends InvalidError {
  /** The code of the `Rejection`, such as `sold_out`. */
  declare readonly reason: string
}
/** A function threw an exception or exceeded a limit. The client does not retry the request. */
export class FunctionFailedError extends TrellisError {
  /** The ID of the run in the application's function log. */
  declare readonly run: string | undefined
}

/** The server rejected elements of an array that was passed to `create`, and created the others. */
export class PartialWriteError<E = any> extends TrellisError {
  constructor(
    /** The entities that were created, in the order of the array. The list may be empty. */
    readonly created: E[],
    /** One error for each rejected element. Its `operation` is the element's zero-based index. */
    override readonly errors: TrellisError[],
  ) {
    super(
      'partial_write',
      `${errors.length} of ${errors.length + created.length} entities were not created; ` +
        `element ${errors[0]?.operation}: ${errors[0]?.message}`,
      200,
    )
  }
}

/** @internal */
export const errorClasses = {
  TrellisError,
  InvalidError,
  NotFoundError,
  DuplicateError,
  ConflictError,
  ChangedError,
  SignInError,
  NotActivatedError,
  MfaRequiredError,
  PartialWriteError,
  NotAllowedError,
  SignedOutError,
  QuotaExceededError,
  TooManyRequestsError,
  UnavailableError,
  RejectedError,
  FunctionFailedError,
}

// Set the error names explicitly, because minification renames classes.
for (const [name, errorClass] of Object.entries(errorClasses))
  Object.defineProperty(errorClass.prototype, 'name', { value: name })

const byCode: Record<string, typeof TrellisError> = {
  duplicate_unique_property_exists: DuplicateError,
  application_already_exists: DuplicateError,
  recently_used_password: DuplicateError,
  identity_in_use: DuplicateError,
  account_exists: SignInError,
  invalid_grant: SignInError,
  invalid_client: SignInError,
  mfa_invalid_code: SignInError,
  user_disabled: SignInError,
  user_not_activated: NotActivatedError,
  unauthorized: NotAllowedError,
  auth_invalid_credentials: SignInError,
  auth_invalid_username_or_password: SignInError,
  expired_token: SignedOutError,
  auth_bad_access_token: SignedOutError,
  auth_invalid: SignedOutError,
  authentication: SignedOutError,
  quota_exceeded: QuotaExceededError,
  rejected: RejectedError,
  function_failed: FunctionFailedError,
}

const byStatus: Record<number, typeof TrellisError> = {
  401: NotAllowedError,
  403: NotAllowedError,
  404: NotFoundError,
  409: ConflictError,
  412: ChangedError,
  429: TooManyRequestsError,
}

/** The reasons for `invalid_grant` that the REST API distinguishes only by their description. */
const signInCodes: Record<string, ErrorCode> = {
  'user not activated': 'user_not_activated',
  'User must be confirmed to authenticate': 'user_not_activated',
  'user disabled': 'user_disabled',
}

interface ErrorBody {
  error?: string
  error_description?: string
  operation?: number
  on?: number
  index?: number
  reason?: string
  property?: string
  run?: string
  mfa_token?: string
  data?: Deployment
  uuid?: string
  entities?: { uuid: string }[]
  errors?: ErrorBody[]
}

/**
 * Converts an error response and its body to a `TrellisError`.
 * @internal
 */
export function errorFromResponse(response: Response, text: string): TrellisError {
  let body: ErrorBody = {}
  try {
    body = JSON.parse(text) ?? {}
  } catch {
    // The body is not JSON, so the response probably came from a proxy.
  }
  return errorFromBody(body, response.status, Number(response.headers.get('Retry-After')) || 0)
}

/**
 * Converts the body of an error response, or an element of `errors`, to a `TrellisError`.
 * @internal
 */
export function errorFromBody(body: ErrorBody, status: number, retryAfter = 0): TrellisError {
  let code = typeof body.error === 'string' ? body.error : 'http_' + status
  if (code === 'invalid_grant') code = signInCodes[body.error_description!] ?? code
  const errorClass =
    (body.mfa_token ? MfaRequiredError : byCode[code]) ??
    byStatus[status] ??
    (status < 500 || status === 501 ? InvalidError : UnavailableError)
  const error = new errorClass(
    code,
    body.error_description ?? `${code} (HTTP status ${status})`,
    status,
    body.operation ?? body.on ?? body.index,
    retryAfter,
  )
  for (const name of ['property', 'data', 'uuid', 'entities'] as const)
    if (body[name]) Object.assign(error, { [name]: body[name] })
  if (Array.isArray(body.errors))
    Object.assign(error, { errors: body.errors.map((item) => errorFromBody(item, status)) })
  if (error instanceof RejectedError) Object.assign(error, { reason: body.reason })
  if (error instanceof FunctionFailedError) Object.assign(error, { run: body.run })
  if (body.mfa_token) Object.defineProperty(error, 'mfaToken', { value: body.mfa_token })
  return error
}
