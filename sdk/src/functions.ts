import type { Management } from './management.js'
import { encodeSegment } from './collection.js'
import type { Deployments, DeployOptions, WaitOptions } from './deployments.js'
import type { RequestOptions } from './transport.js'

/** The names of the functions of the given kinds that the module `F` exports. */
export type FunctionName<F, Kind = 'query' | 'mutation' | 'action'> = 0 extends 1 & F
  ? string
  : {
      [N in keyof F]: F[N] extends { readonly kind: Kind } ? N : never
    }[keyof F] &
      string

/** The argument and result types of the function `N`, which are `any` if `F` is `any`. */
export type FunctionSignature<F, N> = 0 extends 1 & F
  ? { args: any; result: any }
  : F[N & keyof F] extends { readonly signature?: (args: infer A) => infer R }
    ? { args: A; result: R extends void ? null : R }
    : never

/** The arguments of the function `N` of the module `F`. */
export type FunctionArgs<F, N> = FunctionSignature<F, N>['args']

/** The result of calling the function `N` of the module `F`. */
export type FunctionResult<F, N> = FunctionSignature<F, N>['result']

/** The parameters of `App.call` after the name. The arguments are optional if `{}` is valid. */
export type CallParameters<F, N> = {} extends FunctionSignature<F, N>['args']
  ? [args?: FunctionSignature<F, N>['args'], options?: RequestOptions]
  : [args: FunctionSignature<F, N>['args'], options?: RequestOptions]

/** The deployed functions of an application. Times are in milliseconds since the Unix epoch. */
export interface Bundle {
  number: number
  deployed: number
  functions: {
    name: string
    kind: 'query' | 'mutation' | 'action' | 'endpoint' | 'before' | 'after' | 'migration'
    allow?: 'anyone' | 'users' | string[]
    /** The paths of an endpoint on the application's site. */
    paths?: string[]
    args?: object
    collection?: string
    cron?: string
  }[]
}

/** An entry in the function log. */
export interface FunctionRun {
  id: string
  /** The time at which the run ended. */
  time: number
  node: string
  function: string
  /** `unknown` means that a queued call named a function that is not deployed. */
  kind: Bundle['functions'][number]['kind'] | 'email' | 'unknown'
  /** `guest`, `admin`, `user:{username}`, `trigger`, `schedule`, `cron` or `migration`. */
  caller: string
  outcome: 'ok' | 'rejected' | 'failed' | 'overloaded'
  durationMs: number
  attempts: number
  error?: string
  stack?: string
  console: { level: string; text: string }[]
}

/** A scheduled call, a trigger or an email. For an email, `function` is `_email`. */
export interface QueuedCall {
  id: string
  function: string
  state: 'waiting' | 'retrying' | 'failed'
  due: number
  attempts: number
  lastError?: string
}

/** A data migration. Times are in milliseconds since the Unix epoch. */
export interface Migration {
  name: string
  collection: string
  /**
   * `pending` means that the next deployment of the functions runs the migration, and `failed` that
   * an earlier release left it half done.
   */
  state: 'pending' | 'running' | 'finished' | 'failed'
  /** The number of entities in the collection when the migration finished. */
  processed?: number
  /** The number of entities that the migrations of its deployment changed. */
  changed?: number
  started?: number
  finished?: number
  error?: string
}

/** Manages the functions of an application. Create one with `Management.functions`. */
export class Functions {
  /** @internal */
  constructor(
    private readonly management: Management,
    private readonly path: string,
    private readonly deployments: Deployments,
  ) {}

  private send(method: string, path: string, options?: object, body?: object): Promise<any> {
    return this.management.send(method, this.path + path, { ...options, body })
  }

  /**
   * Replaces all functions. `code` is one ES module that imports only `trellis`. If it has new
   * migrations, the method waits for their build like `Deployments.wait`. `allowDestructive` is
   * required to migrate stored entities, to omit a migration that has run, or if queued calls would
   * fail.
   */
  async deploy(
    bundle: { code: string; sourceMap?: string },
    options?: WaitOptions & Pick<DeployOptions, 'allowDestructive'>,
  ): Promise<Bundle> {
    const { data } = await this.send('PUT', confirmation(options), options, {
      sourceMap: '',
      ...bundle,
    })
    if (data.state !== 'building') return data
    const { bundle: number, finished: deployed, state } = await this.deployments.wait(data, options)
    return { ...data, number, deployed, state }
  }

  /** Returns the deployed functions and their code. Throws a `NotFoundError` if there are none. */
  async deployment(
    options?: RequestOptions,
  ): Promise<Bundle & { code: string; sourceMap: string }> {
    return (await this.send('GET', '', options)).data
  }

  /** Removes all functions. `allowDestructive` is required if they have queued calls. */
  async undeploy(
    options?: RequestOptions & Pick<DeployOptions, 'allowDestructive'>,
  ): Promise<void> {
    await this.send('DELETE', confirmation(options), options)
  }

  /**
   * Returns runs, oldest first, and the nodes that did not respond. `since` is inclusive; without
   * it, the result has the newest runs. `limit` defaults to 100 and is at most 1,000.
   */
  async logs(
    query: {
      function?: string
      outcome?: FunctionRun['outcome']
      since?: number
      limit?: number
    } = {},
    options?: RequestOptions,
  ): Promise<{ runs: FunctionRun[]; unreachable: string[] }> {
    const { data, unreachable = [] } = await this.send('GET', '/logs', { ...options, query })
    return { runs: data, unreachable }
  }

  /** Returns one page of queued and failed calls, and a cursor if there are more. */
  async calls(
    query: { state?: QueuedCall['state']; limit?: number; cursor?: string } = {},
    options?: RequestOptions,
  ): Promise<{ calls: QueuedCall[]; cursor: string | undefined }> {
    const { data, cursor } = await this.send('GET', '/calls', { ...options, query })
    return { calls: data, cursor }
  }

  /** Retries a failed call. */
  async retryCall(id: string, options?: RequestOptions): Promise<void> {
    await this.send('POST', `/calls/${encodeSegment(id)}/retry`, options)
  }

  /** Deletes a queued or failed call. */
  async deleteCall(id: string, options?: RequestOptions): Promise<void> {
    await this.send('DELETE', '/calls/' + encodeSegment(id), options)
  }

  /** Returns the data migrations in the order in which they run. */
  async migrations(options?: RequestOptions): Promise<Migration[]> {
    return (await this.send('GET', '/migrations', options)).data
  }

  /** Returns the names of the secrets. Their values cannot be read. */
  async secrets(options?: RequestOptions): Promise<string[]> {
    return (await this.send('GET', '/secrets', options)).data
  }

  /** Creates or replaces a secret. */
  async setSecret(name: string, value: string, options?: RequestOptions): Promise<void> {
    await this.send('PUT', secretPath(name), options, { value })
  }

  /** Deletes a secret. */
  async deleteSecret(name: string, options?: RequestOptions): Promise<void> {
    await this.send('DELETE', secretPath(name), options)
  }
}

/** Returns the query string that confirms destructive changes, if the options allow them. */
function confirmation(options?: DeployOptions): string {
  return options?.allowDestructive ? '?allowDestructive=true' : ''
}

/** Returns the path of a secret. A name such as `..` would otherwise address the functions. */
function secretPath(name: string): string {
  if (typeof name !== 'string' || !/^[A-Za-z_]\w{0,63}$/.test(name))
    throw new TypeError(
      `Invalid secret name "${name}": must be an identifier of 1 to 64 characters`,
    )
  return '/secrets/' + name
}
