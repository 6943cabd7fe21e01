import { App } from './app.js'
import { Client, type Options } from './client.js'
import type { Properties } from './collection.js'
import {
  Deployments,
  type CollectionAccess,
  type DeploymentResult,
  type DeployOptions,
  type WaitOptions,
} from './deployments.js'
import { Functions } from './functions.js'
import { runImport, type ExportOptions, type ImportOptions, type ImportResult } from './rows.js'
import { Sessions } from './security.js'
import { memoryStore } from './session.js'
import { Site } from './site.js'
import type { RequestOptions } from './transport.js'
import { Uploads } from './unfinished.js'
import { absoluteUrl } from './url.js'

/** An administrator account. */
export interface Admin {
  uuid: string
  username: string
  name: string
  email: string
  [property: string]: any
}

/** A new organization and its first administrator. */
export interface NewOrganization {
  organization: string
  username: string
  name: string
  email: string
  password: string
}

/** The settings of a collection. In `Management.configure`, `null` removes a setting. */
export interface CollectionSettings {
  /** The properties that users cannot set, change or remove. */
  readOnly?: string[] | null
  /** For `users` and `groups`, the custom properties that users can write, or `['*']`. */
  writable?: string[] | null
  /** Like `writable`, for properties that rules may read although users choose their values. */
  choices?: string[] | null
  /** The properties that users can set only when they create an entity. */
  immutable?: string[] | null
  /** The properties that users can neither read nor write. */
  hidden?: string[] | null
  /** For `users` only: the properties that form a user's public profile. */
  public?: string[] | null
  /** The values of properties that a new entity lacks. */
  defaults?: Properties | null
  /** The unique keys. Each key is a list of properties. Strings ignore case unless it is `exact`. */
  unique?: (string[] | { properties: string[]; exact?: boolean })[] | null
  /** Whether `name` is unique in the whole collection. */
  uniqueName?: boolean | null
  /** The properties that hold the UUID of another entity, by property name. */
  references?: Record<
    string,
    {
      /** The collection of the target. */
      collection: string
      /** Whether the property holds an array of UUIDs. `clear` then removes only one element. */
      list?: boolean
      /** The effect of deleting the target. Defaults to `restrict`. */
      onDelete?: 'restrict' | 'cascade' | 'clear'
      /** The properties that must be equal in the entity and its target. */
      match?: string[]
      /** For a reference to `users`: the property that references a group of the target user. */
      memberOf?: string
    }
  > | null
  /**
   * The properties that the server numbers 1, 2, 3, by property name. `per` names an immutable
   * reference and gives each of its targets a separate counter.
   */
  sequences?: Record<string, { per?: string }> | null
  /** The properties that have an index for `search`. */
  search?: string[] | null
  /** The properties that have an index for `near`. Writes and queries must match `dimensions`. */
  vectors?: (string | { property: string; dimensions: number })[] | null
  /** The properties that have an index for `contains`. Fewer make writes cheaper. */
  words?: 'all' | 'none' | string[] | null
  /** The allowed thumbnail sizes: `'100x100'` crops, and `'800x600f'` fits. */
  thumbnails?: string[] | null
  /** The maximum size of a user or device that a guest writes, including its file. */
  guestBytes?: number | null
  /** The maximum size of an entity that a user or guest writes, excluding its file. */
  entityBytes?: number | null
  /** Whether guests can read the entities that the read rule allows. No role changes. */
  guestRead?: boolean | null
  /** False permanently makes a name such as `events` a data collection. The built-in one moves to `_events`. */
  builtIn?: boolean
  /**
   * Set by the server. `building` and `failed` describe the collection's last deployment.
   * `checking` means that the server is checking the stored entities, and `invalid` that restored
   * or older ones violate a constraint.
   */
  readonly status?: {
    readonly state: 'building' | 'checking' | 'failed' | 'invalid' | 'ready'
    /** The ID of the deployment that is building or has failed. */
    readonly deployment?: number
    /** The UUIDs of entities that violate the settings. */
    readonly examples?: string[]
  }
  /** Other settings, such as `rules`, `stamp`, `schema` and `indexes`. */
  [setting: string]: any
}

/** The declarative configuration of an application. An omitted setting takes its default. */
export interface Config {
  version: number
  /** Required unless the application is open by default, where setting it makes the choice. */
  access?: 'owner' | 'open'
  /** Whether users can create collections. By default, only if `collections` lists none. */
  autoCreateCollections?: boolean
  teams?: { roles?: string[]; invitationUrl?: string }
  collections?: Record<string, CollectionSettings>
  /** Other settings, such as `auth`, `roles` and `webhooks`. */
  [setting: string]: any
}

/** Totals for the runs of a query that examined many keys per result. */
export interface InefficientQuery {
  collection: string
  /** The query, with a question mark in place of each value. */
  query: string
  /** Whether the callers were subject to the read rule. */
  underRule: boolean
  runs: number
  examined: number
  returned: number
  lastRun: number
  /** The lists contain the elements to add to the collection settings of the same names. */
  advice: {
    message: string
    indexes?: string[][]
    search?: string[]
    vectors?: string[]
    words?: string[]
    fields?: string[]
    building?: boolean
  }
}

/** The storage quotas and usage of an application, in bytes. A quota of 0 is unlimited. */
export interface Quota {
  /** The quota of the application. */
  bytes: number
  /** The quota of each user. */
  userBytes: number
  used: number
  /** The part of `used` that files and site releases use. */
  usedByFiles: number
  /** The separate limits on data that `used` omits, by name. Present if there is a quota. */
  allowances?: Record<string, { bytes: number; used: number }>
  /** Whether existing data is still being counted. If it is, quotas are not enforced. */
  counting: boolean
}

/** The definition of an API key. It has either `fullAccess`, or permissions and roles. */
export interface NewApiKey {
  name: string
  fullAccess?: boolean
  /** Path permissions, such as `get:/orders/*`. */
  permissions?: string[]
  /** The names of the application's roles, whose current permissions the key has. */
  roles?: string[]
  /**
   * True exempts a limited key from row-level rules within its permissions. With false, they treat
   * it as a guest. Required if the key can reach a collection with rules.
   */
  bypassRules?: boolean
  /** The expiration time, in Unix milliseconds. */
  expires?: number
}

/**
 * A client for the management API, which administers organizations and applications.
 *
 *     const management = new Management('https://api.example.com')
 *     await management.signIn('dana', 's3same')
 *     await management.createApplication('acme', { name: 'todo', access: 'owner' })
 */
export class Management extends Client<Admin> {
  private readonly server: string
  private readonly options: Options

  constructor(server: string | URL, options: Options = {}) {
    super(absoluteUrl(server), '/management', options)
    const { nodes, retryTimeout, fetch } = options
    this.server = absoluteUrl(server)
    this.options = { nodes, retryTimeout, fetch }
  }

  override get sessions(): Sessions {
    return new Sessions(this, '/users/me/sessions')
  }

  /**
   * Creates an organization and signs in as its owner. The organization includes an application
   * named `sandbox`, which local callers of a loopback server can use without signing in.
   */
  async createOrganization(
    organization: NewOrganization,
    options?: RequestOptions,
  ): Promise<Admin> {
    await this.ready
    if (this.session.expired) await this.signOut() // Signing up needs no session.
    await this.request('POST', '/orgs', organization, options)
    return this.signIn(organization.username, organization.password)
  }

  /** Returns the names of the signed-in administrator's organizations. */
  async organizations(options?: RequestOptions): Promise<string[]> {
    return Object.keys(
      (await this.request('GET', `/users/${this.user?.uuid ?? 'me'}/orgs`, undefined, options))
        .data,
    )
  }

  /** Deletes an organization and its applications. It can be restored during the grace period. */
  async deleteOrganization(organization: string, options?: RequestOptions): Promise<void> {
    const query = { confirm_organization_identifier: organization }
    await this.request('DELETE', `/orgs/${encodeURIComponent(organization)}`, undefined, {
      ...options,
      query,
    })
  }

  /** Restores a deleted organization and gives it a new client secret. */
  async restoreOrganization(organization: string, options?: RequestOptions): Promise<void> {
    await this.request(
      'POST',
      `/orgs/${encodeURIComponent(organization)}/restore`,
      undefined,
      options,
    )
  }

  /**
   * Creates an application. By default, its `access` is `owner`, so users can access only their own
   * entities.
   */
  async createApplication(
    organization: string,
    application: { name: string; access?: 'owner' | 'open' },
    options?: RequestOptions,
  ): Promise<App> {
    await this.request(
      'POST',
      `/orgs/${encodeURIComponent(organization)}/apps`,
      application,
      options,
    )
    return this.app(organization, application.name)
  }

  /** Returns the names of an organization's applications. */
  async applications(organization: string, options?: RequestOptions): Promise<string[]> {
    const { data } = await this.request(
      'GET',
      `/orgs/${encodeURIComponent(organization)}/apps`,
      undefined,
      options,
    )
    return Object.keys(data).map((name) => name.slice(name.indexOf('/') + 1))
  }

  /**
   * Deletes an application. It can be restored during the grace period, unless the superuser sets
   * `purge`.
   */
  async deleteApplication(
    organization: string,
    application: string,
    { purge, ...options }: RequestOptions & { purge?: boolean } = {},
  ): Promise<void> {
    const query = { confirm_application_identifier: application, ...(purge && { purge: 'true' }) }
    await this.send('DELETE', applicationPath(organization, application), { ...options, query })
  }

  /**
   * Sets an application's access mode, and returns the collections whose missing rules a switch to
   * `owner` has closed. If users or groups have their own permissions or roles, that switch throws
   * a `ConflictError` unless `grants` is set.
   */
  async setAccess(
    organization: string,
    application: string,
    change: { access: 'owner' | 'open'; grants?: 'revoke' | 'keep' },
    options?: RequestOptions,
  ): Promise<{ closed: string[] }> {
    const path = applicationPath(organization, application) + '/access'
    const { data } = await this.send('PUT', path, { ...options, body: change })
    return { closed: data.closed ?? [] }
  }

  /** Creates an API key of an application. The key cannot be retrieved again. */
  async createApiKey(
    organization: string,
    application: string,
    definition: NewApiKey,
    options?: RequestOptions,
  ): Promise<{ id: string; key: string }> {
    const path = applicationPath(organization, application) + '/keys'
    return (await this.request('POST', path, definition, options)).data
  }

  /** Revokes an API key of an application, and closes its live queries. */
  async revokeApiKey(
    organization: string,
    application: string,
    id: string,
    options?: RequestOptions,
  ): Promise<void> {
    const path = `${applicationPath(organization, application)}/keys/${encodeURIComponent(id)}`
    await this.send('DELETE', path, options)
  }

  /** Returns an application's configuration and its version, for use as `ifMatch`. */
  async getConfig(
    organization: string,
    application: string,
    options?: RequestOptions,
  ): Promise<{ config: Config; etag: string }> {
    const path = applicationPath(organization, application) + '/config'
    const { data, etag } = await this.send('GET', path, options)
    return { config: data, etag }
  }

  /**
   * Reports how many sampled entities of each collection a guest and a new user can read, update
   * and delete. The warnings name rules that expose the children of unreadable entities.
   */
  async accessReport(
    organization: string,
    application: string,
    options?: RequestOptions,
  ): Promise<{ access: CollectionAccess[]; warnings: string[] }> {
    const path = applicationPath(organization, application) + '/access-report'
    const { data, warnings } = await this.send('GET', path, options)
    return { access: data, warnings }
  }

  /** Deploys a configuration, waits for its build, and returns the changes. See `Deployments`. */
  async applyConfig(
    organization: string,
    application: string,
    config: Config,
    options?: DeployOptions & WaitOptions,
  ): Promise<DeploymentResult> {
    const deployments = this.deployments(organization, application)
    return deployments.wait(await deployments.create({ config }, options), options)
  }

  /**
   * Permanently deletes a collection with its entities, files and settings. Users lose access
   * immediately, and the server deletes the data in the background. Throws a `ConflictError` if a
   * webhook or another collection's reference names the collection.
   */
  async dropCollection(
    organization: string,
    application: string,
    name: string,
    options?: RequestOptions,
  ): Promise<void> {
    const path = `${applicationPath(organization, application)}/collections/${encodeURIComponent(name)}`
    await this.send('DELETE', path, { ...options, query: { confirm: name } })
  }

  /** Downloads a snapshot of a collection as a table or JSON Lines, with hidden properties. */
  exportRows(
    organization: string,
    application: string,
    collection: string,
    { signal, ...options }: ExportOptions,
  ): Promise<Blob> {
    const query = { ...options, collection }
    return this.app(organization, application).send('GET', '/export', { query, signal, as: 'file' })
  }

  /**
   * Imports a CSV, .xlsx or JSON file, and waits for the job. Invalid rows are skipped, so check
   * `failed`. If the job fails, it throws a `ConflictError` whose `data` is the result.
   */
  importRows(
    organization: string,
    application: string,
    collection: string,
    file: Blob | Uint8Array | string,
    options: ImportOptions,
  ): Promise<ImportResult> {
    const path = applicationPath(organization, application) + '/imports'
    const blob = file instanceof Blob ? file : new Blob([file as BlobPart])
    return runImport(this, path, collection, blob, options)
  }

  /** Returns an application's inefficient queries, and the nodes whose queries are missing. */
  async getAdvice(
    organization: string,
    application: string,
    options?: RequestOptions,
  ): Promise<{ queries: InefficientQuery[]; unreachable: string[] }> {
    const path = applicationPath(organization, application) + '/advice'
    const { data, missing } = await this.send('GET', path, options)
    return { queries: data, unreachable: missing.map((m: { node: string }) => m.node) }
  }

  /** Returns the storage quotas and usage of an application. */
  async getQuota(
    organization: string,
    application: string,
    options?: RequestOptions,
  ): Promise<Quota> {
    return (await this.send('GET', applicationPath(organization, application) + '/quota', options))
      .data
  }

  /**
   * Changes the given storage quotas of an application. The value 0 removes a quota. Only the
   * superuser can set `bytes`.
   */
  async setQuota(
    organization: string,
    application: string,
    quotas: { bytes?: number; userBytes?: number },
    options?: RequestOptions,
  ): Promise<Quota> {
    const path = applicationPath(organization, application) + '/quota'
    return (await this.send('PUT', path, { ...options, body: quotas })).data
  }

  /** Returns the bytes that count against the quota of a user, given a name or a UUID. */
  async getUserUsage(
    organization: string,
    application: string,
    user: string,
    options?: RequestOptions,
  ): Promise<number> {
    const path = `${applicationPath(organization, application)}/quota/users/${encodeURIComponent(user)}`
    return (await this.send('GET', path, options)).data.used
  }

  /** Returns the deployments of an application, which change its settings, functions and site. */
  deployments(organization: string, application: string): Deployments {
    return new Deployments(this, applicationPath(organization, application) + '/deployments')
  }

  /** Returns the code, logs, queued calls and secrets of an application's functions. */
  functions(organization: string, application: string): Functions {
    const path = applicationPath(organization, application) + '/functions'
    return new Functions(this, path, this.deployments(organization, application))
  }

  /** Returns the releases of an application's static site. */
  site(organization: string, application: string): Site {
    return new Site(this, applicationPath(organization, application) + '/site')
  }

  /** Returns the unfinished resumable uploads of an application. */
  uploads(organization: string, application: string): Uploads {
    return new Uploads(this, applicationPath(organization, application) + '/uploads')
  }

  /** Returns an application client that uses the administrator's token and has full access. */
  app(organization: string, application: string): App {
    // Use a separate store, because an application user may be signed in on the same page.
    return new App(
      `${this.server}/${encodeURIComponent(organization)}/${encodeURIComponent(application)}`,
      {
        ...this.options,
        store: memoryStore(),
        parent: this.session,
      },
    )
  }

  /**
   * Replaces the given settings of a collection, such as its rules, and returns all settings.
   * `null` removes a setting. In an `owner` application, a missing rule becomes `false`, except
   * that a missing `create` rule copies `update`.
   *
   * It waits for a build like `Deployments.wait`. Unlike a deployment, it permits every change
   * unless `allowDestructive` or `allowWidening` is given. It then permits only what they allow.
   */
  async configure(
    organization: string,
    application: string,
    collection: string,
    settings: CollectionSettings,
    options: WaitOptions & Pick<DeployOptions, 'allowDestructive' | 'allowWidening'> = {},
  ): Promise<CollectionSettings> {
    const app = this.app(organization, application)
    const path = `/${encodeURIComponent(collection)}/_settings`
    const query = {
      allowDestructive: options.allowDestructive?.toString(),
      allowWidening: options.allowWidening?.toString(),
    }
    const { data } = await app.send('PUT', path, { ...options, query, body: settings })
    const id = data?.status?.deployment // The build is still running, or has just failed.
    if (!id) return data
    const deployments = this.deployments(organization, application)
    await deployments.wait(await deployments.get(id, options), options)
    return (await app.send('GET', path, options)).data
  }
}

/** Returns the path of an application, relative to `/management`. */
function applicationPath(organization: string, application: string): string {
  return `/orgs/${encodeURIComponent(organization)}/apps/${encodeURIComponent(application)}`
}
