import type { Management } from './management.js'
import type { RequestOptions } from './transport.js'

/** A resumable upload whose file has not been attached. */
export interface UnfinishedUpload {
  id: string
  collection: string
  filename?: string
  /** The size of the whole file, in bytes. */
  length: number
  /** The number of bytes stored. */
  offset: number
  /** The time at which the server deletes the upload, in Unix milliseconds. */
  expires: number
  /** The UUID of the user who has created the upload, if any. */
  user?: string
  /** An opaque identifier of the caller, or of a guest's address. */
  client: string
}

/** Manages an application's unfinished uploads. Obtain an instance from `Management.uploads`. */
export class Uploads {
  /** @internal */
  constructor(
    private readonly management: Management,
    private readonly path: string,
  ) {}

  /** Returns the unfinished uploads, oldest first. */
  async list(options?: RequestOptions): Promise<UnfinishedUpload[]> {
    const uploads: UnfinishedUpload[] = []
    let cursor: string | undefined
    do {
      const query = { limit: 1000, cursor }
      const page = await this.management.send('GET', this.path, { ...options, query })
      uploads.push(...page.data)
      cursor = page.cursor
    } while (cursor)
    return uploads
  }

  /** Deletes an upload and frees its bytes. */
  async delete(id: string, options?: RequestOptions): Promise<void> {
    await this.management.send('DELETE', `${this.path}/${encodeURIComponent(id)}`, options)
  }
}
