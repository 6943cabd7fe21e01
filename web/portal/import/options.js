// The options of an import, and the questions that they answer.

import { html, Field } from '../ui.js'

/**
 * @typedef {'csv' | 'xlsx' | 'json'} Format
 * @typedef {Record<string, any>} Options the fields of the request that starts an import
 * @typedef {(changes: Options) => void} Change
 * @typedef {{message: string, option: string, column?: string, choices?: string[]}} Question
 * @typedef {{label: string, formats: Format[], values?: Record<string, string>, type?: string}} Option
 */

/** @type {Format[]} */
const tables = ['csv', 'xlsx']

/** @type {Record<string, Option>} */
const fileOptions = {
  sheet: { label: 'Sheet', formats: ['xlsx'] },
  encoding: {
    label: 'Encoding',
    formats: ['csv', 'json'],
    values: {
      'windows-1252': 'Western (Windows)',
      macintosh: 'Western (Mac)',
      cp850: 'Western (MS-DOS)',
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
      'utf-16le': 'UTF-16',
    },
  },
  separator: {
    label: 'Separator',
    formats: ['csv'],
    values: { ',': 'Comma', ';': 'Semicolon', '\t': 'Tab', '|': 'Vertical bar' },
  },
  quoting: {
    label: 'Quotation marks',
    formats: ['csv'],
    values: { strict: 'Enclose cells', none: 'Are ordinary text' },
  },
  decimal: {
    label: 'Decimal mark',
    formats: ['csv'],
    values: { '.': 'Point (1,234.5)', ',': 'Comma (1.234,5)' },
  },
  dateOrder: {
    label: 'Order of dates',
    formats: tables,
    values: { dmy: 'Day, month, year', mdy: 'Month, day, year', ymd: 'Year, month, day' },
  },
  timeZone: { label: 'Time zone', formats: tables },
  headerLine: { label: 'Line of the header (0 for none)', formats: tables, type: 'number' },
  lastLine: { label: 'Last line', formats: tables, type: 'number' },
  records: { label: 'Records (such as data.items, or * for all members)', formats: ['json'] },
}

/**
 * Returns the format that a file's name indicates.
 * @param {File} file
 * @returns {Format}
 */
export function formatOf({ name }) {
  if (/\.xls[xm]$/i.test(name)) return 'xlsx'
  return /\.([ct]sv|tab|txt)$/i.test(name) ? 'csv' : 'json'
}

/**
 * The control for one option of the file.
 * @param {{name: string, options: Options, sheets?: string[], change: Change}} props
 */
function OptionField({ name, options, sheets = [], change }) {
  const { label, type } = fileOptions[name]
  const names = { sheet: sheets, timeZone: ['UTC', ...Intl.supportedValuesOf('timeZone')] }[name]
  const values =
    names?.map((value) => [value, value]) ?? Object.entries(fileOptions[name].values ?? {})
  /** @param {{target: HTMLInputElement}} event */
  const onChange = ({ target: { value } }) => {
    if (value === '') change({ [name]: undefined })
    else change({ [name]: type === 'number' ? Number(value) : value })
  }
  const control = { name, value: options[name] ?? '', onChange }
  if (!values.length) {
    return html`<${Field} label=${label} type=${type} min="0" placeholder="Automatic" ...${control} />`
  }
  return html`<${Field} label=${label}><select ...${control}><option value="">Not specified</option>
    ${values.map(([value, title]) => html`<option value=${value}>${title}</option>`)}</select><//>`
}

/**
 * The options that apply to a format.
 * @param {{format: Format, options: Options, sheets?: string[], change: Change}} props
 */
export function FileOptions({ format, ...props }) {
  const names = Object.keys(fileOptions).filter((name) =>
    fileOptions[name].formats.includes(format),
  )
  /** @param {{target: HTMLInputElement}} event */
  const setTyped = ({ target }) => props.change({ typed: target.checked })
  return html`<details><summary>File format</summary>
    ${names.map((name) => html`<${OptionField} key=${name} name=${name} ...${props} />`)}
    ${format !== 'json' && html`<p><label><input type="checkbox" name="typed" checked=${props.options.typed ?? true} onChange=${setTyped} /> Detect columns of numbers, dates and booleans</label></p>`}
  </details>`
}

/** @type {Record<string, (choice: string) => string>} */
const labels = {
  lastLine: (line) => `Import up to line ${line}`,
  headerLine: (line) => (line === '0' ? 'There is no header' : `The header is in line ${line}`),
  columns: (header) => `Import as ${header.split(':').pop()}`,
}

/**
 * A question about the file, with the means to answer it in one step.
 * @param {{question: Question, options: Options, change: Change}} props
 */
export function QuestionField({ question, options, change }) {
  const { message, option, column = '', choices = [] } = question
  const { values, type } = fileOptions[option] ?? {}
  /** @param {string} choice */
  const answer = (choice) => {
    if (option === 'columns') change({ columns: { ...options.columns, [column]: choice } })
    else change({ [option]: type === 'number' ? Number(choice) : choice })
  }
  const hasMany = option === 'encoding' || option === 'timeZone'
  return html`<div class="question"><p class="bad" role="alert">${message.replace(/ \(--[a-z-]+\)/g, '')}</p>
    ${
      hasMany
        ? html`<${OptionField} name=${option} options=${options} change=${change} />`
        : html`<p>${choices.map((choice) => html`<button type="button" onClick=${() => answer(choice)}>${values?.[choice] ?? labels[option]?.(choice) ?? choice}</button> `)}</p>`
    }</div>`
}
