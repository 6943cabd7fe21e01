// The page for exporting and importing a whole application.

import { managementPath, request, ApiError } from './api.js'
import {
  count,
  html,
  useAction,
  useEffect,
  useRef,
  useState,
  Card,
  Download,
  ErrorMessage,
  Field,
  PageHeader,
  Table,
} from './ui.js'
import { lines, withRetry } from './files.js'
import { Jobs } from './jobs.js'
/** @import { State } from './ui.js' */

/**
 * The progress or result of an import.
 * @typedef {object} ImportProgress
 * @property {[number, string][]} errors
 * @property {string[]} warnings
 * @property {string} [status]
 * @property {number} [done]
 * @property {number} [total]
 * @property {boolean} [finished]
 * @property {number} [imported]
 * @property {number} [existing]
 * @property {number} [linked]
 * @property {number} [failed]
 */

// Limits for each import request.
const maxBatchLines = 1000, // A response lists at most this many failed lines.
  maxReferencePasses = 20,
  maxBatchBytes = 1 << 20
// Maximum number of failed lines to display.
const maxErrors = 100

const invalidFile = (message) => new ApiError(0, 'damaged', message)

/** Checks that the file is a complete export and returns its number of lines. */
async function validateExport(file) {
  let n = 0,
    last = ''
  for await (const line of lines(file)) {
    if (!n++ && !line.includes('"trellis-export"'))
      throw invalidFile('This file is not a Trellis export.')
    last = line
  }
  if (!last.startsWith('{"kind":"end"'))
    throw invalidFile('The file is truncated. Nothing was imported.')
  return n
}

export function Transfer({ path }) {
  return html`<${PageHeader} title="Export and import"
      description="An export contains the application's entities, connections, files, permissions, rules and counters. It does not contain passwords." />
    <${Card} title="Export"><${Export} path=${path} /><//>
    <${Card} title="Import"><${Import} path=${`${managementPath(path)}/import`} /><//>
    <${Card} title="Single collection (CSV, .xlsx or JSON)">
      <p>Use the <i>Import</i> and <i>Download</i> buttons on a collection's page. Recent tasks and their files are listed here.</p>
      <${Jobs} path=${path} />
    <//>`
}

function Export({ path }) {
  const [files, setFiles] = useState(true)
  return html`<p><label><input type="checkbox" checked=${files} onChange=${(e) => setFiles(e.target.checked)} /> Include files</label></p>
    <p><${Download} class="primary" path=${path + '/export'} query=${{ format: 'ndjson', data: files ? undefined : 'false' }}>Export<//></p>`
}

function Import({ path }) {
  /** @type {State<ImportProgress>} */
  const [state, setState] = useState()
  const stopped = useRef(false)
  useEffect(
    () => () => {
      stopped.current = true
    },
    [],
  )
  const [run, busy, error] = useAction(async (form) => {
    const file = form.elements.file.files[0],
      replace = form.elements.replace.checked,
      allowWidening = form.elements.allowWidening.checked
    const totals = { errors: [], warnings: [] }
    const show = (more) => setState({ ...totals, ...more })
    show({ status: 'Reading the file …' })
    const total = 2 * (await validateExport(file))
    let done = 0
    // Each request starts with the export's header, so that the server restores its lines.
    let header,
      lastMigration,
      deferred, // numbers of the lines to retry, or undefined if their failures are final
      sendingAhead = false, // whether the lines will be sent again, and counted then
      batch = [], // pairs of a line number and a line
      length = 0
    const addResults = (data) => {
      for (const name of ['imported', 'existing', 'linked', 'failed'])
        totals[name] = (totals[name] ?? 0) + data[name]
      done += batch.length
      for (const e of data.errors) {
        const number = batch[e.line - 2]?.[0] ?? 1
        if (deferred && e.error === 'invalid_reference') {
          deferred.add(number)
          totals.failed--
          done--
        } else if (totals.errors.length < maxErrors)
          totals.errors.push([number, e.error_description])
      }
    }
    const flush = async (part) => {
      if (!batch.length) return
      const { data } = await withRetry(() =>
        request('POST', path, {
          query: { part, replace, allowWidening, lastMigration },
          body: new Blob([[header, ...batch.map(([, line]) => line)].join('\n')]),
          headers: { 'Content-Type': 'application/x-ndjson' },
          quiet: done > 0,
        }),
      )
      lastMigration = data.lastMigration
      if (!sendingAhead) addResults(data)
      totals.warnings = [...new Set([...totals.warnings, ...(data.warnings ?? [])])].slice(
        0,
        maxErrors,
      )
      batch = []
      length = 0
      show({ done, total })
    }
    const add = async (part, number, line) => {
      if (batch.length === maxBatchLines || length + line.length > maxBatchBytes) await flush(part)
      batch.push([number, line])
      length += line.length
    }
    const send = async (part, selects) => {
      let number = 0
      for await (const line of lines(file)) {
        if (stopped.current) return
        if (++number === 1) header = line
        else if (selects(line, number)) await add(part, number, line)
      }
      await flush(part)
    }
    // Import entities first, because a connection requires both of its entities to exist.
    deferred = new Set()
    await send('entities', () => true)
    // Retry the entities whose references need later entities or memberships.
    for (let pass = 2, pending; deferred?.size; pass++) {
      const isLast = deferred.size === pending?.size || pass === maxReferencePasses
      pending = deferred
      deferred = isLast ? undefined : new Set()
      sendingAhead = true
      await send('edges', (line) => line.startsWith('{"kind":"membership"'))
      sendingAhead = false
      await send('entities', (_, number) => pending.has(number))
    }
    // Send the collections last, because that unlocks them for users.
    const isCollection = (line) => line.startsWith('{"kind":"collection"')
    await send('edges', (line) => !isCollection(line))
    await send('edges', isCollection)
    show({ finished: true })
  })
  return html`<form onSubmit=${(e) => {
    e.preventDefault()
    run(e.target)
  }}>
      <${Field} label="Export file (.ndjson or .ndjson.gz)"><input type="file" name="file" required accept=".ndjson,.gz" onChange=${() => setState()} /><//>
      <p><label><input type="checkbox" name="replace" /> Overwrite existing entities and settings (by default, they are left unchanged)</label></p>
      <p><label><input type="checkbox" name="allowWidening" /> Restore users, roles and memberships that were deleted after the export or an earlier import, and access that is open to all users (by default, they are only listed)</label></p>
      <p class="quiet">Unless you overwrite, a collection that has entities or settings keeps its settings. An import can still change access control, because the file contains roles and memberships. If you overwrite, or copy into an empty application, users cannot access the imported collections until the import has finished, so keep this page open.</p>
      <${ErrorMessage} error=${error} />
      <p><button class="primary" disabled=${busy}>Import</button> ${busy && state?.total && html`<progress aria-label="Progress" value=${state.done} max=${state.total} />`}
        <span role="status">${state?.status ?? (state?.imported !== undefined && `${count(state.imported)} entities imported, ${count(state.existing)} already existed, ${count(state.linked)} connections${state.failed ? `, ${count(state.failed)} lines failed` : ''}${state.finished ? '.' : ' …'}`)}</span></p>
    </form>
    ${state?.warnings.map((warning) => html`<p>Note: ${warning}.</p>`)}
    ${
      state?.errors.length > 0 &&
      html`<${Table} rows=${state.errors} columns=${[
        ['Line', ([line]) => count(line)],
        ['Error', ([, message]) => message, 'wrap'],
      ]} />`
    }`
}
