export { App, type CollectionName, type User, type UserProperties } from './app.js'
export {
  Management,
  type Admin,
  type CollectionSettings,
  type Config,
  type InefficientQuery,
  type NewApiKey,
  type NewOrganization,
  type Quota,
} from './management.js'
export type { ExportOptions, ImportOptions, ImportPreview, ImportResult } from './rows.js'
export { ql, pattern, property, vector, type Ql, type Pattern, type Value } from './ql.js'
export { playFile, type MediaElement, type PlayOptions } from './media.js'
export type { Client, Options, Redirect } from './client.js'
export type { ClientCredentials, Store, TokenSource } from './session.js'
export type {
  Aggregate,
  Changes,
  Collection,
  Condition,
  Entity,
  FileMetadata,
  FileUrlOptions,
  Id,
  Input,
  LiveStatus,
  New,
  Page,
  PendingOptions,
  PageOptions,
  Properties,
  Query,
  Ref,
  SignedUrl,
  SignOptions,
} from './collection.js'
export type { Batch, BatchCondition, Increments, Result } from './batch.js'
export type {
  Invitation,
  Invitations,
  Member,
  Team,
  TeamProperties,
  TeamQuery,
  Teams,
} from './teams.js'
export type {
  CollectionAccess,
  ConfigChange,
  Deployment,
  DeploymentParts,
  DeploymentResult,
  Deployments,
  DeployOptions,
  OperationCounts,
  WaitOptions,
} from './deployments.js'
export type { Site, SiteChanges, SiteStatus } from './site.js'
export type { UnfinishedUpload, Uploads } from './unfinished.js'
export type {
  Bundle,
  FunctionArgs,
  FunctionName,
  FunctionResult,
  FunctionRun,
  Functions,
  Migration,
  QueuedCall,
} from './functions.js'
export type {
  Mfa,
  MfaSetup,
  MfaStatus,
  Passkey,
  Passkeys,
  Reauthentication,
  SessionInfo,
  Sessions,
} from './security.js'
export type { PasskeyAuthenticator, PasskeyPrompt } from './webauthn.js'
export type { LinkedProvider, Providers, ProviderToken } from './providers.js'
export type { PushMessage, PushNotification, Recipients } from './push.js'
export type { Progress, RequestOptions } from './transport.js'
export {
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
  type ErrorCode,
} from './errors.js'
