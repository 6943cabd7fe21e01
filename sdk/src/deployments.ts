import { ifMatchHeader } from './collection.js'
import { ConflictError } from './errors.js'
import type { Config, Management } from './management.js'
import { sleep, type RequestOptions } from './transport.js'

/** The parts of a deployment. An omitted part stays as it is. */
export interface DeploymentParts {
  config?: Config
  /** `code` is one ES module that imports only `trellis`. */
  functions?: { code: string; sourceMap?: string }
  /** The number of a release, from `Site.upload`. */
  site?: number
}

/** Options for `Deployments.create`. */
export interface DeployOptions extends RequestOptions {
  /** Checks the stored entities and reports the changes, but applies nothing. */
  dryRun?: boolean
  /** Drops the collections, roles, providers and webhooks that the configuration omits. */
  prune?: boolean
  /**
   * Permits destructive changes, including migrations of stored entities, and schemas that stored
   * entities violate. They otherwise fail with a `ConflictError` whose code is
   * `confirmation_required`.
   */
  allowDestructive?: boolean
  /**
   * Permits changes that widen the access to the sampled entities, or remove a protection. They
   * otherwise fail in the same way, even with `allowDestructive`.
   */
  allowWidening?: boolean
  /**
   * The `etag` from `getConfig`. If the configuration has changed since then, the request fails
   * with a `ChangedError`.
   */
  ifMatch?: string
}

/** Options for waiting for a deployment. Aborting the wait does not cancel the deployment. */
export interface WaitOptions extends RequestOptions {
  /** Called about twice per second while the deployment is building. */
  onBuild?: (deployment: Deployment) => void
}

/** A change of settings, functions or the site. Times are in milliseconds since the Unix epoch. */
export interface Deployment {
  /** Absent if nothing changes, and for a dry run that needs no build. */
  id?: number
  /** `passed` is the success of a dry run. A `failed` deployment has changed nothing. */
  state: 'building' | 'active' | 'failed' | 'passed'
  dryRun?: boolean
  by?: string
  created?: number
  finished?: number
  /** The collections whose settings or entities change. */
  collections?: string[]
  /** The number of the activated functions. */
  bundle?: number
  /** The number of the activated site release. */
  release?: number
  /** Absent if no entities had to be checked. */
  progress?: { scanned: number; total: number }
  /** The cause of a failure, or a setting that an active deployment could not apply. */
  error?: string
  violations?: {
    count: number
    /** The number of violations that `allowDestructive` waives. */
    tolerable: number
    /** The first ten violations. */
    first: { collection: string; uuid: string; reason: string }[]
  }
}

/** One difference between the application and a deployment. */
export interface ConfigChange {
  path: string
  from?: unknown
  to?: unknown
  destructive: boolean
  /** Whether the change removes a protection, and therefore needs `allowWidening`. */
  widening?: boolean
  /** Why the change is destructive, with a remedy. Absent if that is evident. */
  reason?: string
}

/** The number of sampled entities that a caller can read, update and delete. */
export interface OperationCounts {
  read: number
  update: number
  delete: number
}

/** One row of the access report. The sample has the oldest 100 and the newest 100 entities. */
export interface CollectionAccess {
  collection: string
  /** The number of evaluated entities. */
  sampled: number
  guest: OperationCounts
  /** A user who has just signed up. */
  newUser: OperationCounts
  /** The number of sampled entities on which a deployment gives either caller another operation. */
  widened: number
  /** The number of sampled entities that some user can delete through a cascade. */
  cascaded: number
  /** Whether a part of the sample was not evaluated. */
  incomplete: boolean
}

/** A new deployment and its changes. */
export interface DeploymentResult extends Deployment {
  changes: ConfigChange[]
  /** The migrations that the deployment runs, in order. */
  migrations?: { name: string; collection: string }[]
  /** The resources that the configuration omits and the server keeps. */
  unmanaged: string[]
  warnings: string[]
  /** The access report for the new settings. Absent if the deployment has no `config`. */
  access?: CollectionAccess[]
}

/** Manages the deployments of an application. Obtain an instance from `Management.deployments`. */
export class Deployments {
  /** @internal */
  constructor(
    private readonly management: Management,
    private readonly path: string,
  ) {}

  private async send(method: string, path: string, message?: object): Promise<any> {
    return (await this.management.send(method, this.path + path, message)).data
  }

  /**
   * Submits a deployment, which takes effect completely or not at all. The server waits for a build
   * of at most 1,000 entities, and reports its failure as a `ConflictError` with `data`. A larger
   * build has the state `building`; pass the result to `wait`.
   */
  create(parts: DeploymentParts, options: DeployOptions = {}): Promise<DeploymentResult> {
    const { dryRun, prune, allowDestructive, allowWidening, ifMatch, ...requestOptions } = options
    const flag = (enabled?: boolean) => (enabled ? 'true' : undefined)
    return this.send('POST', '', {
      ...requestOptions,
      body: parts,
      query: {
        dryRun: flag(dryRun),
        prune: flag(prune),
        allowDestructive: flag(allowDestructive),
        allowWidening: flag(allowWidening),
      },
      // Accept the version with or without the quotes of the ETag header.
      headers:
        ifMatch === undefined ? {} : { 'If-Match': ifMatchHeader(ifMatch.replace(/"/g, '')) },
    })
  }

  /** Returns one of the last 20 deployments. */
  get(id: number, options?: RequestOptions): Promise<Deployment> {
    return this.send('GET', '/' + id, options)
  }

  /** Returns the last 20 deployments, newest first. */
  list(options?: RequestOptions): Promise<Deployment[]> {
    return this.send('GET', '', options)
  }

  /** Makes a building deployment fail. Throws a `ConflictError` if it is already active. */
  cancel(id: number, options?: RequestOptions): Promise<Deployment> {
    return this.send('DELETE', '/' + id, options)
  }

  /**
   * Waits until a deployment is no longer building, and returns it with its final state. Like
   * `create`, it reports a failure as a `ConflictError` with `data`.
   */
  async wait<D extends Deployment>(
    deployment: D,
    { onBuild, signal }: WaitOptions = {},
  ): Promise<D> {
    while (deployment.state === 'building') {
      onBuild?.(deployment)
      await sleep(500, signal)
      deployment = { ...deployment, ...(await this.get(deployment.id!, { signal })) }
    }
    const { id, error, violations } = deployment
    if (!error) return deployment
    const tolerable = violations && violations.tolerable === violations.count
    const code = tolerable ? 'confirmation_required' : 'conflict'
    const failure = new ConflictError(code, `deployment ${id}: ${error}`, 409)
    throw Object.assign(failure, { data: deployment })
  }
}
