import type { Client } from './client.js'
import { ConflictError } from './errors.js'
import { sleep } from './transport.js'

/** The options of `Management.importRows`. The server detects what they omit. */
export interface ImportOptions {
  format: 'csv' | 'json'
  /** `uuid`, or the properties of a unique key. A row updates the entity that has its key. */
  key?: string | string[]
  /** With `key`, lets a row that has a `uuid` create an entity, which restores a deleted one. */
  allowRecreate?: boolean
  /** With `key`, lets a row overwrite a change that is later than its column `modified`. */
  allowStale?: boolean
  /** Lets rows create users or groups with properties that users cannot write. */
  allowWidening?: boolean
  encoding?: string
  separator?: string
  decimal?: '.' | ','
  /** If false, CSV columns without a declared type are strings. */
  typed?: boolean
  /** The path of the records in a JSON object, such as `data.items` or `posts.*`. */
  records?: string
  /** Stops the upload or the waiting, but not a job that has received its file. */
  signal?: AbortSignal
}

/** The result of `Management.importRows`. The counts are numbers of rows. */
export interface ImportResult {
  created: number
  updated: number
  failed: number
  /** The first 1,000 rows that failed. */
  errors: { line: number; error: string; error_description: string }[]
  warnings: string[]
}

/** The options of `Management.exportRows`. */
export interface ExportOptions {
  format: 'csv' | 'json'
  /** Selects the entities and columns, as in `select uuid, name where price < 4`. */
  ql?: string
  /** A comma also selects semicolons as separators. */
  decimal?: '.' | ','
  signal?: AbortSignal
}

const chunkSize = 1 << 20

/**
 * Creates a job at the path `imports`, uploads its file, and waits for the result.
 * @internal
 */
export async function runImport(
  client: Pick<Client<any>, 'send'>,
  imports: string,
  collection: string,
  file: Blob,
  { signal, ...options }: ImportOptions,
): Promise<ImportResult> {
  const body = { ...options, collection, size: file.size, fileName: (file as File).name }
  let [job] = (await client.send('POST', imports, { body, signal })).entities
  const path = `${imports}/${job.uuid}`
  for (let offset = 0; offset < file.size; offset += chunkSize) {
    const chunk = file.slice(offset, offset + chunkSize, 'application/octet-stream')
    await client.send('PUT', path + '/data', { query: { offset }, body: chunk, signal })
  }
  while (job.state !== 'FINISHED' && job.state !== 'FAILED') {
    await sleep(200, signal)
    job = (await client.send('GET', path, { signal })).entities[0]
  }
  const result = {
    created: job.file.importedEntityCount,
    updated: job.file.updatedEntityCount,
    failed: job.file.failedLineCount,
    errors: (await client.send('GET', `${path}/files/${job.file.uuid}/errors`, { signal }))
      .entities,
    warnings: job.file.warnings ?? [],
  }
  if (job.state === 'FINISHED') return result
  const failure = new ConflictError('conflict', `import failed: ${job.errorMessage}`, 409)
  throw Object.assign(failure, { data: result })
}
