// The signatures of the SDK's methods, as actions and endpoints call them through ctx.app,
// ctx.collection and ctx.client. They must list every option that sdk/src declares.
import {
  any,
  boolean,
  checkCalls,
  isObject,
  number,
  optional,
  options,
  pageOptions,
  string,
  takes,
  takesQuery,
  type,
} from 'trellis:arguments'

// Makes all clients check their arguments. app is any client.
export function checkClientCalls(app) {
  const object = type('an object', isObject)
  const signal = type('an AbortSignal', (value) => typeof value.aborted === 'boolean')
  const onProgress = type('a function', (value) => typeof value === 'function')
  const ifMatch = type(
    'an entity or its etag',
    (value) => typeof value === 'string' || typeof value.metadata?.etag === 'string',
  )
  const expand = type(
    'an array of paths',
    (value) => typeof value === 'string' || Array.isArray(value),
  )
  const common = { signal, idempotencyKey: string, mfaCode: string }
  const request = options(common)
  const conditional = options({ ...common, ifMatch })
  const transfer = options({ ...common, onProgress })
  const fileUrl = { thumb: string, download: boolean }
  const batchCondition = { ifMatch, if: any }
  const check = (example, signatures) => checkCalls(Object.getPrototypeOf(example), signatures)

  check(app, {
    collection: takes(string),
    call: takes(string, any, request),
    request: takes(string, string, any, options({ ...common, query: object }, ['headers'])),
    batch: takes(),
    notify: takes(any, object, request),
    registerDevice: takes(string, string, any),
  })
  checkAccountCalls(app, { object, request, check })
  check(app.users.find``, {
    limit: takes(any),
    first: takes(request),
    take: takes(any, request),
    all: takes(request),
    count: takes(request),
    page: takes(options({ ...pageOptions, ...common }, ['hidesStatus', 'once'])),
  })
  check(app.users.aggregate``, { rows: takes(request) })
  check(app.users, {
    find: takesQuery,
    aggregate: takesQuery,
    get: takes(any, options({ expand, ...common })),
    create: takes(any, request),
    update: takes(any, any, conditional),
    upsert: takes(any, any, request),
    delete: takes(any, conditional),
    connect: takes(any, string, object, request),
    disconnect: takes(any, string, object, request),
    connected: takes(any, string),
    connecting: takes(any, string),
    createWithFile: takes(any, any, transfer),
    upload: takes(any, any, transfer),
    download: takes(any, transfer),
    fileUrl: takes(any, options(fileUrl)),
    signFileUrl: takes(any, options({ ...fileUrl, ttl: number })),
    deleteFile: takes(any, request),
  })
  check(app.batch(), {
    create: takes(object, any),
    update: takes(object, any, any, options({ ...batchCondition, add: object })),
    upsert: takes(object, any, any, options({ add: object })),
    delete: takes(object, any, options(batchCondition)),
    check: takes(object, any, options(batchCondition)),
    connect: takes(object, string, object),
    disconnect: takes(object, string, object),
    send: takes(request),
  })
  check(app.teams, {
    create: takes(any, request),
    all: takes(request),
    update: takes(any, any, request),
    delete: takes(any, request),
    invite: takes(any, string, any, request),
    revoke: takes(any, any, request),
    setRole: takes(any, any, string, request),
    remove: takes(any, any, request),
    get: takes(any, request),
    leave: takes(any, request),
    members: takes(any, request),
    invitations: takes(any, request),
  })
}

// Adds the checks of the methods that only the client of ctx.client has a use for.
function checkAccountCalls(app, { object, request, check }) {
  const optionalString = optional(string)
  const id = type(
    'an ID, or an object with an id',
    (value) => typeof (value?.id ?? value) === 'string',
  )
  const invitation = type(
    'an invitation or its link',
    (value) => typeof (value?.uuid ?? value) === 'string',
  )
  const newUser = type(
    'a user with a password of type string',
    (value) => typeof value?.password === 'string',
  )
  const secrets = { password: string, mfaCode: string }
  const proof = options(secrets)

  check(app, {
    signIn: takes(string, string),
    signInWithMfa: takes(string, string),
    requestEmailCode: takes(string),
    signInWithEmailCode: takes(string, string),
    signInWithProvider: takes(string, object),
    signInAnonymously: takes(),
    signUp: takes(newUser, request),
    upgrade: takes(options({ email: string, password: string, username: string, profile: object })),
    changePassword: takes(string, string),
    requestPasswordReset: takes(string, optionalString),
    resetPassword: takes(string, string, options({ mfaCode: string, keepCredentials: boolean })),
    verifyEmail: takes(string, proof),
    resendVerificationEmail: takes(optionalString),
    isEmailVerified: takes(optionalString),
    renew: takes(),
    signOut: takes(),
  })
  check(app.mfa, {
    status: takes(),
    enroll: takes(options({ ...secrets, mfaToken: string })),
    confirm: takes(string, options({ mfaToken: string })),
    replaceRecoveryCodes: takes(string),
    remove: takes(string),
  })
  check(app.passkeys, { all: takes(), rename: takes(id, string), remove: takes(id, proof) })
  check(app.sessions, { all: takes(), revoke: takes(id), revokeOthers: takes() })
  check(app.providers, {
    all: takes(),
    link: takes(string, string, proof),
    unlink: takes(id, proof),
  })
  check(app.invitations, {
    describe: takes(string),
    all: takes(request),
    accept: takes(invitation, request),
    decline: takes(invitation, request),
  })
}
