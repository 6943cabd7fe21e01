// The dialog that imports a file into a collection.

import { managementPath, notifyWrite, ApiError } from '../api.js'
import { describeProgress, isFinished, startJob, upload, useJobs, Errors, List } from '../jobs.js'
import {
  count,
  html,
  useAction,
  useEffect,
  useRef,
  useState,
  Dialog,
  ErrorMessage,
  Field,
} from '../ui.js'
import { formatOf, FileOptions, QuestionField } from './options.js'
import { useDryRun, Columns, Constants, Rows } from './preview.js'
/** @import { Change, Options } from './options.js' */
/** @import { Check, Preview } from './preview.js' */

/** @typedef {{uniqueName?: boolean, unique?: any[]}} Settings */

/**
 * Returns the keys by which an import can update a collection. Each is a list of properties.
 * @param {string} collection
 * @param {Settings} settings
 * @returns {string[][]}
 */
function importKeys(collection, settings) {
  const names = { users: ['username', 'email'], groups: ['path'] }[collection] ?? ['name']
  const builtIn = settings.uniqueName === false ? [] : names.map((name) => [name])
  return [['uuid'], ...builtIn, ...(settings.unique ?? []).map((key) => key.properties ?? key)]
}

/**
 * The options that decide how rows affect the collection.
 * @param {{collection: string, settings: Settings, options: Options, change: Change}} props
 */
function TargetOptions({ collection, settings, options, change }) {
  /**
   * @param {string} name
   * @param {string} label
   */
  const consent = (name, label) => {
    /** @param {{target: HTMLInputElement}} event */
    const set = ({ target }) => change({ [name]: target.checked || undefined })
    return html`<p><label><input type="checkbox" name=${name} checked=${!!options[name]} onChange=${set} /> ${label}</label></p>`
  }
  /** @param {{target: HTMLSelectElement}} event */
  const setKey = ({ target: { value } }) =>
    change({
      key: value ? JSON.parse(value) : undefined,
      allowRecreate: undefined,
      allowStale: undefined,
    })
  return html`${/^(users|groups)$/.test(collection) && consent('allowWidening', 'Trust the values of properties that users cannot write')}
    <${Field} label="Existing entities"><select name="key" value=${JSON.stringify(options.key) ?? ''} onChange=${setKey}>
      <option value="">Do not update: each line is a new entity</option>
      ${importKeys(collection, settings).map((names) => html`<option value=${JSON.stringify(names)}>Update the entity with the same ${names.join(' and ')}</option>`)}</select><//>
    ${
      options.key &&
      html`<p class="quiet">An empty cell removes its property. Properties without a column are kept. Other lines become new entities if they have no <code>uuid</code>.</p>
      ${consent('allowRecreate', 'Restore entities that were deleted after the export')}
      ${consent('allowStale', 'Overwrite changes that were made after the export')}`
    }`
}

/**
 * The progress or the result of a dry run.
 * @param {{path: string, check: Check, options: Options, change: Change}} props
 */
function CheckResult({ path, check: { job, error }, options, change }) {
  if (error) return html`<${ErrorMessage} error=${error} />`
  if (!job || !isFinished(job)) {
    const text = job?.state === 'CREATED' ? describeProgress(job) : 'Checking the file'
    return html`<p><progress aria-label="Check" value=${job?.done || undefined} max=${job?.total} /> ${text} …</p>`
  }
  if (!job.preview) return html`<p class="bad" role="alert">${job.errorMessage}</p>`
  /** @type {Preview} */
  const { questions, rows, validRowCount } = job.preview
  if (questions.length) {
    return questions.map(
      (question) =>
        html`<${QuestionField} question=${question} options=${options} change=${change} />`,
    )
  }
  const failed = job.file.failedLineCount
  const errors = `${managementPath(path)}/imports/${job.uuid}/files/${job.file.uuid}/errors`
  return html`<h3>Preview</h3>
    <p role="status">Nothing has been stored yet. Valid rows: ${count(validRowCount)}. Rows that would be skipped: ${count(failed)}.</p>
    <${Rows} rows=${rows} />
    ${job.file.warnings?.map((/** @type {string} */ warning) => html`<p>Note: ${warning}.</p>`)}
    ${failed > 0 && html`<details><summary>Rows that would be skipped</summary><${Errors} url=${errors} /></details>`}`
}

/** @param {{path: string, collection: string, settings: Settings, started: () => Promise<unknown>}} props */
function ImportForm({ path, collection, settings, started }) {
  const [file, setFile] = useState(/** @type {File | undefined} */ (undefined))
  const [options, setOptions] = useState(/** @type {Options} */ ({}))
  /** @type {Change} */
  const change = (changes) => {
    // Lines and columns belong to one sheet.
    const reset = 'sheet' in changes && {
      headerLine: undefined,
      lastLine: undefined,
      columns: undefined,
    }
    setOptions((/** @type {Options} */ old) => ({ ...old, ...reset, ...changes }))
  }
  const format = file && formatOf(file)
  const body = { ...options, collection, format, fileName: file?.name, size: file?.size }
  const check = useDryRun(path, file?.size ? file : undefined, body)
  // The columns stay visible during the next check, and after an error that a change has caused.
  const latest = useRef(/** @type {Preview | undefined} */ (undefined))
  latest.current = check.job?.preview ?? latest.current

  /** @param {{target: HTMLInputElement}} event */
  const choose = ({ target }) => {
    const { key, allowRecreate, allowStale, allowWidening } = options
    latest.current = undefined
    setOptions({ key, allowRecreate, allowStale, allowWidening })
    setFile(target.files?.[0])
  }
  const [run, busy, error] = useAction(async (/** @type {HTMLFormElement} */ form) => {
    if (!file?.size) throw new ApiError(0, '', 'The file is empty.')
    const job = await startJob(path, 'imports', body)
    // Reset the form so that a second click does not import the file again.
    form.reset()
    setFile(undefined)
    setOptions({})
    // The reload never completes if the user has navigated away, so limit the wait.
    await Promise.race([started(), new Promise((done) => setTimeout(done, 1000))])
    await upload(`${managementPath(path)}/imports/${job}`, file)
    started()
  })
  /** @param {SubmitEvent} event */
  const submit = (event) => {
    event.preventDefault()
    run(event.target)
  }
  /**
   * Enter in a text field applies its value, instead of starting the import.
   * @param {KeyboardEvent & {target: HTMLInputElement}} event
   */
  const applyOnEnter = (event) => {
    if (event.key !== 'Enter' || !event.target.matches('input:not([type=file])')) return
    event.preventDefault()
    event.target.dispatchEvent(new Event('change'))
  }
  const props = { options, change }
  const isBlocked = check.job?.state === 'FAILED' || check.job?.preview?.questions.length > 0
  const columns = latest.current?.columns ?? []
  return html`<form onSubmit=${submit} onKeyDown=${applyOnEnter}>
    <${Field} label="File (CSV, .xlsx, JSON, JSON Lines or GeoJSON)">
      <input type="file" name="file" required accept=".csv,.tsv,.tab,.txt,.xlsx,.xlsm,.json,.jsonl,.ndjson,.geojson" onChange=${choose} /><//>
    <${TargetOptions} collection=${collection} settings=${settings} ...${props} />
    ${
      file &&
      file.size > 0 &&
      html`<${FileOptions} format=${format} sheets=${latest.current?.sheets} ...${props} />
      ${columns.length > 0 && html`<div class="columns"><h3>Columns</h3><${Columns} columns=${columns} format=${format} ...${props} /></div>`}
      <${Constants} key=${file} change=${change} />
      <${CheckResult} path=${path} check=${check} ...${props} />`
    }
    <${ErrorMessage} error=${error} />
    <p><button class="primary" disabled=${busy || isBlocked}>Import</button></p>
    <p class="quiet">The preview does not check schemas, unique keys, hooks or changes since an export. Rows that fail are skipped and listed here. After the upload, you can leave this page.</p>
  </form>`
}

/**
 * The import dialog. While it is closed, the collection's running imports are listed instead.
 * @param {{path: string, collection: string, settings: Settings, open: boolean, changed: () => void, close: () => void}} props
 */
export function Import({ path, collection, settings, open, changed, close }) {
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
  if (!open) return running.length > 0 && html`<${List} jobs=${{ ...jobs, list: running }} />`
  return html`<${Dialog} title="Import into ${collection}" wide close=${close}>
    <${ImportForm} path=${path} collection=${collection} settings=${settings} started=${jobs.reload} />
    <${List} jobs=${jobs} />
  <//>`
}
