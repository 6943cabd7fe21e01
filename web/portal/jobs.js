// Import and export of a single collection as CSV, a workbook or JSON, run as background tasks.

import { managementPath, request } from './api.js'
import {
  html,
  usePolling,
  useRef,
  useRequest,
  useState,
  Button,
  count,
  Dialog,
  Download,
  Field,
  ErrorMessage,
  size,
  Table,
  Time,
} from './ui.js'
import { analyze, withColumns } from './dataquery.js'
import { withRetry } from './files.js'
/** @import { StoredEntity } from './api.js' */
/** @import { Ref } from './ui.js' */

// Size of each upload request, in bytes.
const chunkSize = 1 << 20
// Maximum number of failed lines to display.
const maxErrors = 100

export const isFinished = (job) => ['FINISHED', 'FAILED'].includes(job.state)

/**
 * Polls the imports or exports of one collection, or of all collections if none is given. The
 * result lists the most recent jobs and all jobs that still have a stored file.
 */
export function useJobs(path, kind, collection, quiet) {
  const loaded = useRequest(`${managementPath(path)}/${kind}`, undefined, { quiet })
  // Keep the last list when a request fails, for example while a node is down.
  /** @type {Ref<StoredEntity[]>} */
  const cached = useRef([])
  if (loaded.data) {
    cached.current = loaded.data.entities
      .filter(
        (job) =>
          job.file &&
          !job.dryRun &&
          (!collection ||
            job.collection === collection.toLowerCase() ||
            startedJobs.get(job.uuid) === collection),
      )
      .toSorted((a, b) => b.created - a.created)
      .filter((job, i) => i < 3 || job.expires)
  }
  usePolling(500, () => !cached.current.every(isFinished) && loaded.reload())
  return { ...loaded, path, list: cached.current }
}

// Maps the ID of each job started on this page to the collection name as the user entered it,
// because the server may normalize the name.
const startedJobs = new Map()

export async function startJob(path, kind, body) {
  const { uuid } = (await request('POST', `${managementPath(path)}/${kind}`, { body })).entities[0]
  startedJobs.set(uuid, body.collection)
  return uuid
}

/**
 * Uploads an import file in chunks. The upload continues if the dialog is closed, but not if the
 * page is unloaded.
 */
export async function upload(url, file) {
  const warn = (e) => e.preventDefault()
  addEventListener('beforeunload', warn)
  try {
    for (let offset = 0; offset < file.size; offset += chunkSize) {
      await withRetry(() =>
        request('PUT', url + '/data', {
          query: { offset },
          body: file.slice(offset, offset + chunkSize),
          headers: { 'Content-Type': 'application/octet-stream' },
          quiet: offset > 0,
        }),
      )
    }
  } catch (e) {
    // A 409 response means that the job was canceled, which the job's own status reports.
    if (e.status !== 409) throw e
  } finally {
    removeEventListener('beforeunload', warn)
  }
}

/** A dialog that downloads the entities that match a query. */
export function Export({ path, collection, ql: shown, close }) {
  const [columns, setColumns] = useState('')
  const ql = withColumns(shown, columns)
  const [task, setTask] = useState(false)
  const jobs = useJobs(path, 'exports', collection)
  const [comma, setComma] = useState(false)
  const file = (format, title, options) =>
    task
      ? html`<${Button} action=${async () => {
          await startJob(path, 'exports', { collection, format, ql, ...options })
          await jobs.reload()
        }}>${title}<//>`
      : html`<${Download} path=${path + '/export'} query=${{ collection, format, ql, ...options }}>${title}<//>`
  return html`<${Dialog} title="Download ${collection}" close=${close}>
    <p>${shown ? html`Entities that match <code>${shown}</code>` : 'All entities'}, from a point-in-time snapshot.</p>
    ${
      !analyze(shown).isProjection &&
      html`<${Field} label="Columns (include uuid to import your edits later)">
      <input name="columns" placeholder="All, or a list such as uuid, name, address.city" value=${columns} onInput=${(e) => setColumns(e.target.value)} /><//>`
    }
    <p><label><input type="checkbox" name="task" checked=${task} onChange=${(e) => setTask(e.target.checked)} /> Run in the background and keep the file for one day</label></p>
    <p><label><input type="checkbox" name="comma" checked=${comma} onChange=${(e) => setComma(e.target.checked)} /> Use semicolons and decimal commas, as many European spreadsheets do</label></p>
    <p>${file('xlsx', 'Workbook (.xlsx)')} ${file('csv', 'CSV', comma && { decimal: ',' })} ${file('json', 'JSON Lines')}</p>
    <p class="quiet">Connections and files are not included. To include them, <a href="#${path}/transfer">export the whole application</a>.</p>
    <${List} jobs=${jobs} />
  <//>`
}

/** Lists the recent imports and exports of all collections. */
export function Jobs({ path }) {
  return html`<${List} jobs=${useJobs(path, 'imports')} /><${List} jobs=${useJobs(path, 'exports')} />`
}

export function List({ jobs }) {
  return html`<${ErrorMessage} error=${jobs.error} />
    ${jobs.list.map((job, i) => html`<${Job} key=${job.uuid} app=${managementPath(jobs.path)} job=${job} newest=${!i} reload=${jobs.reload} />`)}`
}

/** Returns a description of a job's progress. */
export function describeProgress({ type, state, done = 0, total = 0, storedBytes, file }) {
  if (type === 'export')
    return isFinished({ state })
      ? `${count(file.lines)} entities, ${size(file.size)}`
      : done
        ? `${count(done)} of ${count(total)} entities`
        : `${count(total)} counted`
  if (state === 'CREATED') return `${size(storedBytes)} of ${size(total)} uploaded`
  if (!done && !isFinished({ state })) return 'Checking the file'
  const updated = file.updatedEntityCount ? `, ${count(file.updatedEntityCount)} updated` : ''
  return `${count(file.importedEntityCount)} ${updated ? 'created' : 'imported'}${updated}${file.failedLineCount ? `, ${count(file.failedLineCount)} skipped` : ''}`
}

function Job({ app, job, newest, reload }) {
  const url = `${app}/${job.type}s/${job.uuid}`,
    failed = job.file.failedLineCount
  const remove = (path) => async () => {
    await request('DELETE', path)
    await reload()
  }
  return html`<div class="job"><h3>${job.target}${job.type === 'import' && ' into ' + job.collection} <small><${Time} at=${job.created} /></small></h3>
    ${job.ql && html`<p>Query: <code>${job.ql}</code></p>`}
    <p>${!isFinished(job) && html`<progress aria-label=${job.target} value=${job.state === 'CREATED' ? job.storedBytes : (job.done ?? 0)} max=${job.total ?? 1} /> `}
      <span role="status">${describeProgress(job) + (isFinished(job) ? '.' : ' …')}</span>${' '}
      ${!isFinished(job) && html`<${Button} action=${remove(`${app}/tasks/${job.uuid}`)}>Stop<//>`}
      ${job.state === 'FINISHED' && job.expires && html`<${Download} class="primary" path=${url + '/data'}>Save<//> `}
      ${job.type === 'export' && isFinished(job) && html`<${Button} action=${remove(url)}>Delete<//>`}</p>
    ${job.state === 'FINISHED' && job.expires && html`<p class="quiet">The file is kept until <${Time} at=${job.expires} />.</p>`}
    ${job.errorMessage && job.errorMessage.split('\n').map((line) => html`<p class="bad">${line}</p>`)}
    ${job.file.warnings?.map((warning) => html`<p>Note: ${warning}.</p>`)}
    ${
      failed > 0 &&
      html`<details open=${newest}><summary>Skipped lines${failed > maxErrors && ` (first ${maxErrors})`}</summary>
      <${Errors} key=${Math.min(failed, maxErrors)} url=${`${url}/files/${job.file.uuid}/errors`} /></details>`
    }</div>`
}

export function Errors({ url }) {
  const { data, error } = useRequest(url)
  return data
    ? html`<${Table} rows=${data.entities.slice(0, maxErrors)} columns=${[
        ['Line', (e) => count(e.line)],
        ['Error', (e) => e.error_description, 'wrap'],
      ]} />`
    : html`<${ErrorMessage} error=${error} />`
}
