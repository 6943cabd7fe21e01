// Shows how a file would be imported, and lets the user change its columns.

import { managementPath, request } from '../api.js'
import { isFinished, startJob, upload } from '../jobs.js'
import { html, useEffect, useState, Field, Table } from '../ui.js'
/** @import { Change, Format, Options, Question } from './options.js' */

/**
 * @typedef {{header: string, name: string, type: string, skipped?: boolean}} Column
 * @typedef {{line: number, entity: Record<string, unknown>}} Row
 * @typedef {{questions: Question[], columns: Column[], rows: Row[], validRowCount: number, sheets?: string[]}} Preview
 * @typedef {{job?: any, error?: unknown}} Check the latest state of a dry run
 */

const pollInterval = 250
const types = ['string', 'number', 'boolean', 'date', 'date-time', 'json', 'mixed']

/**
 * Runs a dry run whenever the request changes, and cancels the previous one.
 * @param {string} path of the application
 * @param {File | undefined} file
 * @param {Options} body
 * @returns {Check}
 */
export function useDryRun(path, file, body) {
  const [check, setCheck] = useState(/** @type {Check} */ ({}))
  useEffect(() => {
    setCheck({})
    if (!file) return
    const controller = new AbortController()
    /** @param {Check} state */
    const report = (state) => controller.signal.aborted || setCheck(state)
    dryRun(path, file, body, controller.signal, report).catch((error) => report({ error }))
    return () => controller.abort()
  }, [path, file, JSON.stringify(body)])
  return check
}

/**
 * @param {string} path
 * @param {File} file
 * @param {Options} body
 * @param {AbortSignal} signal
 * @param {(state: Check) => void} report
 */
async function dryRun(path, file, body, signal, report) {
  const app = managementPath(path)
  const id = await startJob(path, 'imports', { ...body, dryRun: true })
  const url = `${app}/imports/${id}`
  // The upload ends when its job is canceled. A job that has just finished cannot be canceled.
  const cancel = () => request('DELETE', `${app}/tasks/${id}`, { quiet: true }).catch(() => {})
  if (signal.aborted) return cancel()
  signal.addEventListener('abort', cancel)
  /** @type {unknown} */
  let failure
  upload(url, file).catch((error) => (failure = error))
  while (!signal.aborted) {
    const [job] = (await request('GET', url, { quiet: true })).entities
    if (failure) throw failure
    report({ job })
    if (isFinished(job)) return signal.removeEventListener('abort', cancel)
    await new Promise((resume) => setTimeout(resume, pollInterval))
  }
}

/**
 * The columns of a file, each of which the user can rename, retype or skip.
 * @param {{columns: Column[], format: Format, options: Options, change: Change}} props
 */
export function Columns({ columns, format, options, change }) {
  /**
   * @param {Column} column
   * @param {string | null | undefined} value
   */
  const set = (column, value) => change({ columns: { ...options.columns, [column.header]: value } })
  /**
   * Returns the name and the type suffix that the user has chosen.
   * @param {Column} column
   */
  const chosen = ({ header }) => {
    const value = (Object.hasOwn(options.columns ?? {}, header) && options.columns[header]) || ''
    const suffix = types.map((type) => ':' + type).find((text) => value.endsWith(text)) ?? ''
    return { name: value.slice(0, value.length - suffix.length), suffix, value }
  }
  /** @param {Column} c */
  const included = (c) => {
    /** @param {{target: HTMLInputElement}} event */
    const toggle = ({ target }) => set(c, target.checked ? undefined : null)
    const isSkipped = options.columns?.[c.header] === null
    return html`<label><input type="checkbox" checked=${!isSkipped} onChange=${toggle} /> ${c.header}</label>`
  }
  /** @param {Column} c */
  const name = (c) => {
    /** @param {{target: HTMLInputElement}} event */
    const rename = ({ target }) => set(c, target.value.trim() + chosen(c).suffix || undefined)
    return html`<input key=${c.name} aria-label="Property for ${c.header}" disabled=${c.skipped} defaultValue=${c.name} onChange=${rename} />`
  }
  /** @param {Column} c */
  const type = (c) => {
    if (format === 'json' || c.skipped) return c.skipped ? 'skipped' : c.type
    /** @param {{target: HTMLSelectElement}} event */
    const retype = ({ target }) => set(c, `${chosen(c).name}:${target.value}`)
    return html`<select aria-label="Type of ${c.header}" value=${c.type} onChange=${retype}>
      ${types.map((value) => html`<option>${value}</option>`)}</select>`
  }
  return html`<${Table} rows=${columns} columns=${[
    ['Column', included],
    ['Property', name],
    ['Type', type],
  ]} />`
}

/**
 * Converts lines such as "source=shop". A value is JSON or text.
 * @param {string} text
 */
function parseConstants(text) {
  const lines = text.split('\n').filter((line) => line.trim())
  return Object.fromEntries(
    lines.map((line) => {
      const [name, ...rest] = line.split('=')
      const value = rest.join('=').trim()
      try {
        // A number keeps all of its digits.
        return [name.trim(), /^[[{]/.test(value) ? JSON.parse(value) : JSON.rawJSON(value)]
      } catch {
        return [name.trim(), value]
      }
    }),
  )
}

/** @param {{change: Change}} props */
export function Constants({ change }) {
  /** @param {{target: HTMLTextAreaElement}} event */
  const set = ({ target }) => change({ constants: parseConstants(target.value) })
  return html`<${Field} label="Properties for every row" hint="One on each line, as in source=shop">
    <textarea name="constants" rows="2" onChange=${set} /><//>`
}

/** @param {{rows: Row[]}} props */
export function Rows({ rows }) {
  const names = [...new Set(rows.flatMap((row) => Object.keys(row.entity)))]
  /** @type {[string, (row: Row) => unknown][]} */
  const columns = names.map((name) => [
    name,
    (row) =>
      Object.hasOwn(row.entity, name) && html`<code>${JSON.stringify(row.entity[name])}</code>`,
  ])
  columns.unshift(['Line', (row) => row.line])
  return html`<${Table} rows=${rows} columns=${columns} empty="No row can be shown." />`
}
