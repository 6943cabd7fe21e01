// Import and export of a single collection as CSV or JSON, run as background tasks.

import { managementPath, ApiError, request, notifyWrite } from './api.js'
import {
  html,
  useEffect,
  usePolling,
  useRef,
  useRequest,
  useState,
  useAction,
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

const isFinished = (job) => ['FINISHED', 'FAILED'].includes(job.state)

/**
 * Polls the imports or exports of one collection, or of all collections if none is given. The
 * result lists the most recent jobs and all jobs that still have a stored file.
 */
function useJobs(path, kind, collection, quiet) {
  const loaded = useRequest(`${managementPath(path)}/${kind}`, undefined, { quiet })
  // Keep the last list when a request fails, for example while a node is down.
  /** @type {Ref<StoredEntity[]>} */
  const cached = useRef([])
  if (loaded.data) {
    cached.current = loaded.data.entities
      .filter(
        (job) =>
          job.file &&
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

async function startJob(path, kind, body) {
  const { uuid } = (await request('POST', `${managementPath(path)}/${kind}`, { body })).entities[0]
  startedJobs.set(uuid, body.collection)
  return uuid
}

/**
 * Uploads an import file in chunks. The upload continues if the dialog is closed, but not if the
 * page is unloaded.
 */
async function upload(url, file) {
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

const encodings = {
  'utf-8': 'UTF-8',
  'windows-1252': 'Western (Windows)',
  macintosh: 'Western (Mac)',
  'windows-1250': 'Central European',
  'windows-1257': 'Baltic',
  'windows-1251': 'Cyrillic',
  'windows-1253': 'Greek',
  'windows-1254': 'Turkish',
  'windows-1255': 'Hebrew',
  'windows-1256': 'Arabic',
  'windows-874': 'Thai',
  shift_jis: 'Japanese',
  'euc-kr': 'Korean',
  gb18030: 'Simplified Chinese',
  big5: 'Traditional Chinese',
}

/** The form fields that override what the server detects in a CSV file. */
function CSVOptions() {
  const choice = (name, label, options) =>
    html`<${Field} label=${label}><select name=${name}><option value="">Detect</option>
      ${Object.entries(options).map(([value, title]) => html`<option value=${value}>${title}</option>`)}</select><//>`
  return html`<p><label><input type="checkbox" name="typed" checked /> Detect columns of numbers and booleans</label></p>
    <details><summary>File format</summary>
      ${choice('encoding', 'Encoding', encodings)}
      ${choice('separator', 'Separator', { ',': 'Comma', ';': 'Semicolon', '\t': 'Tab', '|': 'Vertical bar' })}
      ${choice('decimal', 'Decimal mark', { '.': 'Point (1,234.5)', ',': 'Comma (1.234,5)' })}
    </details>`
}

/** The form field that selects an array within a JSON object. */
function JSONOptions() {
  return html`<${Field} label="Records (an array in a JSON object, such as data.items, or * for its members)">
    <input name="records" placeholder="Detect" /><//>`
}

/** The form fields of an import that updates entities. */
function UpdateOptions() {
  return html`<p class="quiet">An empty cell removes its property. Properties without a column are kept. Other lines become new entities if they have no <code>uuid</code>.</p>
    <p><label><input type="checkbox" name="allowRecreate" /> Restore entities that were deleted after the export</label></p>
    <p><label><input type="checkbox" name="allowStale" /> Overwrite changes that were made after the export</label></p>`
}

/** Returns the keys by which an import can update a collection. Each is a list of properties. */
function importKeys(collection, settings) {
  const names = { users: ['username', 'email'], groups: ['path'] }[collection] ?? ['name']
  const builtIn = settings.uniqueName === false ? [] : names.map((name) => [name])
  return [['uuid'], ...builtIn, ...(settings.unique ?? []).map((key) => key.properties ?? key)]
}

/** The import dialog. While it is closed, the collection's running imports are listed instead. */
export function Import({ path, collection, settings, open, changed, close }) {
  const [key, setKey] = useState('')
  const [csv, setCSV] = useState(false)
  const jobs = useJobs(path, 'imports', collection, !open)
  const running = jobs.list.filter((job) => !isFinished(job))
  const previousCount = useRef(0)
  useEffect(() => {
    if (running.length < previousCount.current) {
      changed()
      notifyWrite()
    }
    previousCount.current = running.length
  }, [running.length])
  useEffect(() => {
    if (open) jobs.reload()
  }, [open])
  const [run, busy, error] = useAction(async (form) => {
    const { elements } = form,
      file = elements.file.files[0]
    if (!file.size) throw new ApiError(0, '', 'The file is empty.')
    const job = await startJob(path, 'imports', {
      collection,
      format: csv ? 'csv' : 'json',
      fileName: file.name,
      size: file.size,
      key: key ? JSON.parse(key) : undefined,
      allowRecreate: elements.allowRecreate?.checked || undefined,
      allowStale: elements.allowStale?.checked || undefined,
      allowWidening: elements.allowWidening?.checked || undefined,
      typed: elements.typed?.checked,
      encoding: elements.encoding?.value || undefined,
      separator: elements.separator?.value || undefined,
      decimal: elements.decimal?.value || undefined,
      records: elements.records?.value || undefined,
    })
    // Reset the form so that a second click does not import the file again.
    form.reset()
    setCSV(false)
    setKey('')
    // The reload never completes if the user has navigated away, so limit the wait.
    await Promise.race([jobs.reload(), new Promise((done) => setTimeout(done, 1000))])
    await upload(`${managementPath(path)}/imports/${job}`, file)
    jobs.reload()
  })
  if (!open) return running.length > 0 && html`<${List} jobs=${{ ...jobs, list: running }} />`
  return html`<${Dialog} title="Import into ${collection}" close=${close}>
    <form onSubmit=${(e) => {
      e.preventDefault()
      run(e.target)
    }}>
      <p>Invalid lines are skipped and listed here. Columns with reserved names, such as <code>type</code> and <code>created</code>, are renamed to <code>original_type</code> and so on. After the upload completes, you can leave this page; the import continues in the background.</p>
      <${Field} label="File (CSV, JSON, JSON Lines or GeoJSON)">
        <input type="file" name="file" required accept=".csv,.tsv,.txt,.json,.jsonl,.ndjson,.geojson" onChange=${(e) => setCSV(/\.([ct]sv|txt)$/i.test(e.target.value))} /><//>
      ${/^(users|groups)$/.test(collection) && html`<p><label><input type="checkbox" name="allowWidening" /> Trust the values of properties that users cannot write</label></p>`}
      <${Field} label="Existing entities"><select name="key" value=${key} onChange=${(e) => setKey(e.target.value)}>
        <option value="">Do not update: each line is a new entity</option>
        ${importKeys(collection, settings).map((names) => html`<option value=${JSON.stringify(names)}>Update the entity with the same ${names.join(' and ')}</option>`)}</select><//>
      ${key && html`<${UpdateOptions} />`}
      <${csv ? CSVOptions : JSONOptions} />
      <${ErrorMessage} error=${error} />
      <p><button class="primary" disabled=${busy}>Import</button></p>
    </form>
    <${List} jobs=${jobs} />
  <//>`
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
    <p>${file('csv', 'CSV', comma && { decimal: ',' })} ${file('json', 'JSON Lines')}</p>
    <p class="quiet">Connections and files are not included. To include them, <a href="#${path}/transfer">export the whole application</a>.</p>
    <${List} jobs=${jobs} />
  <//>`
}

/** Lists the recent imports and exports of all collections. */
export function Jobs({ path }) {
  return html`<${List} jobs=${useJobs(path, 'imports')} /><${List} jobs=${useJobs(path, 'exports')} />`
}

function List({ jobs }) {
  return html`<${ErrorMessage} error=${jobs.error} />
    ${jobs.list.map((job, i) => html`<${Job} key=${job.uuid} app=${managementPath(jobs.path)} job=${job} newest=${!i} reload=${jobs.reload} />`)}`
}

/** Returns a description of a job's progress. */
function describeProgress({ type, state, done = 0, total = 0, storedBytes, file }) {
  if (type === 'export')
    return isFinished({ state })
      ? `${count(file.lines)} entities, ${size(file.size)}`
      : done
        ? `${count(done)} of ${count(total)} entities`
        : `${count(total)} counted`
  if (state === 'CREATED') return `${size(storedBytes)} of ${size(total)} uploaded`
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
    ${job.errorMessage && html`<p class="bad">${job.errorMessage}</p>`}
    ${job.file.warnings?.map((warning) => html`<p>Note: ${warning}.</p>`)}
    ${
      failed > 0 &&
      html`<details open=${newest}><summary>Skipped lines${failed > maxErrors && ` (first ${maxErrors})`}</summary>
      <${Errors} key=${Math.min(failed, maxErrors)} url=${`${url}/files/${job.file.uuid}/errors`} /></details>`
    }</div>`
}

function Errors({ url }) {
  const { data, error } = useRequest(url)
  return data
    ? html`<${Table} rows=${data.entities.slice(0, maxErrors)} columns=${[
        ['Line', (e) => count(e.line)],
        ['Error', (e) => e.error_description, 'wrap'],
      ]} />`
    : html`<${ErrorMessage} error=${error} />`
}
