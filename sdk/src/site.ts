import type { Management } from './management.js'
import type { RequestOptions } from './transport.js'

/** The releases and host names of a static site. */
export interface SiteStatus {
  /** The number of the active release, or 0 if there is none. */
  active: number
  hosts: string[]
  /** The configured URL of the API, if any. The site has the same scheme and port. */
  baseUrl?: string
  /** The stored releases, newest first. */
  releases: { number: number; deployed: number; files: number; size: number }[]
}

/** The numbers of files in which an archive differs from the active release. */
export interface SiteChanges {
  added: number
  changed: number
  removed: number
  /** Skipped files, and rules that may not work as intended. */
  warnings?: string[]
}

/** Manages the static site of an application. Obtain an instance from `Management.site`. */
export class Site {
  /** @internal */
  constructor(
    private readonly management: Management,
    private readonly path: string,
  ) {}

  private async send(method: string, path: string, message?: object): Promise<any> {
    return (await this.management.send(method, this.path + path, message)).data
  }

  /**
   * Deploys a tar archive, which may be compressed with gzip, and returns the release's number.
   * Skipped files and ineffective rules are reported to `onWarning`, by default `console.warn`.
   */
  async deploy(
    archive: Blob,
    options?: RequestOptions & { onWarning?: (warning: string) => void },
  ): Promise<number> {
    const { onWarning = console.warn, ...rest } = options ?? {}
    const { active, warnings = [] } = await this.send('PUT', '', { ...rest, body: archive })
    for (const warning of warnings) onWarning(warning)
    return active
  }

  /**
   * Uploads an archive as the inactive release, and replaces any earlier one. Pass `release` as the
   * `site` of a deployment to activate it together with settings and functions.
   */
  upload(archive: Blob, options?: RequestOptions): Promise<SiteChanges & { release: number }> {
    return this.send('POST', '/releases', { ...options, body: archive })
  }

  /** Validates an archive and counts the files that differ from the active release. */
  check(archive: Blob, options?: RequestOptions): Promise<SiteChanges> {
    return this.send('POST', '/check', { ...options, body: archive })
  }

  /** Returns the releases and host names. */
  status(options?: RequestOptions): Promise<SiteStatus> {
    return this.send('GET', '', options)
  }

  /** Activates a release, by default the one that the active one replaced. Returns its number. */
  async rollBack(release?: number, options?: RequestOptions): Promise<number> {
    return (await this.send('POST', '/rollback', { ...options, query: { release } })).active
  }

  /** Removes all releases. */
  async undeploy(options?: RequestOptions): Promise<void> {
    await this.send('DELETE', '', options)
  }
}
