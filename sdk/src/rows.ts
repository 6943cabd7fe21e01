import type { Client } from './client.js'
import { ConflictError } from './errors.js'
import { sleep } from './transport.js'

/** The options of `Management.importRows`. If the file is ambiguous, the error names one. */
export interface ImportOptions {
  format: 'csv' | 'xlsx' | 'json'
  /** `uuid`, or the properties of a unique key. A row updates the entity that has its key. */
  key?: string | string[]
  /** With `key`, lets a row that has a `uuid` create an entity, which restores a deleted one. */
  allowRecreate?: boolean
  /** With `key`, lets a row overwrite a change that is later than its column `modified`. */
  allowStale?: boolean
  /** Lets rows create users or groups with properties that users cannot write. */
  allowWidening?: boolean
  /** The encoding of a file that is not Unicode, such as `windows-1252`. */
  encoding?: string
  separator?: string
  decimal?: '.' | ','
  /** The name of the sheet, if a workbook has several. */
  sheet?: string
  /** Whether quoted cells may contain lines that look like rows, or quotation marks are text. */
  quoting?: 'strict' | 'none'
  /** The line of the header, or 0 if there is none. */
  headerLine?: number
  lastLine?: number
  dateOrder?: 'dmy' | 'mdy' | 'ymd'
  /** The zone of the times that have no offset, such as `Europe/Berlin`. */
  timeZone?: string
  /** Maps a column to `name`, `name:type` or `:type`, or to `null` to skip it. */
  columns?: Record<string, string | null>
  /** Properties that every row gets. */
  constants?: Record<string, unknown>
  /** Stores nothing, and returns a `preview` instead. */
  dryRun?: boolean
  /** Receives the fraction of the file that has been uploaded, and then that has been processed. */
  onProgress?: (progress: { phase: 'upload' | 'import'; fraction: number }) => void
  /** If false, columns without a declared type are strings. */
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
  /** Set by a dry run. */
  preview?: ImportPreview
}

/** How a file would be imported. */
export interface ImportPreview {
  /** The import fails until each is answered by setting `option`, or its member `column`. */
  questions: { message: string; option: string; column?: string; choices?: string[] }[]
  columns: { header: string; name: string; type: string; skipped?: boolean }[]
  /** The first valid rows, before defaults and hooks. */
  rows: { line: number; entity: Record<string, unknown> }[]
  validRowCount: number
  sheets?: string[]
}

/** The options of `Management.exportRows`. */
export interface ExportOptions {
  format: 'csv' | 'xlsx' | 'json'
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
  { signal, onProgress, ...options }: ImportOptions,
): Promise<ImportResult> {
  const body = { ...options, collection, size: file.size, fileName: (file as File).name }
  let [job] = (await client.send('POST', imports, { body, signal })).entities
  const path = `${imports}/${job.uuid}`
  for (let offset = 0; offset < file.size; offset += chunkSize) {
    const chunk = file.slice(offset, offset + chunkSize, 'application/octet-stream')
    await client.send('PUT', path + '/data', { query: { offset }, body: chunk, signal })
    onProgress?.({ phase: 'upload', fraction: (offset + chunk.size) / file.size })
  }
  while (job.state !== 'FINISHED' && job.state !== 'FAILED') {
    await sleep(200, signal)
    job = (await client.send('GET', path, { signal })).entities[0]
    const done = job.state === 'FINISHED' ? file.size : (job.done ?? 0)
    onProgress?.({ phase: 'import', fraction: done / file.size })
  }
  const result = {
    created: job.file.importedEntityCount,
    updated: job.file.updatedEntityCount,
    failed: job.file.failedLineCount,
    errors: (await client.send('GET', `${path}/files/${job.file.uuid}/errors`, { signal }))
      .entities,
    warnings: job.file.warnings ?? [],
    ...(job.preview && { preview: job.preview }),
  }
  if (job.state === 'FINISHED') return result
  const failure = new ConflictError('conflict', `import failed: ${job.errorMessage}`, 409)
  throw Object.assign(failure, { data: result })
}
