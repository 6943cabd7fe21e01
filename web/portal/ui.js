// Hooks, components and formatting functions shared by all pages.

import { createContext, h, render } from 'preact'
import * as hooks from 'preact/hooks'
import htm from 'htm'
import { ApiError, download, request, stringify, watch } from './api.js'
import icons from './lib/icons.js'
/** @import { ResponseBody } from './api.js' */

export const html = htm.bind(h)
export { render }
export const { useCallback, useEffect, useLayoutEffect, useMemo } = hooks

/**
 * A state variable and its setter. Calling the setter without an argument clears the variable.
 * @template T
 * @typedef {[T, (next?: T | ((previous: T) => T)) => void]} State
 */

/**
 * @template T
 * @typedef {{current: T}} Ref
 */

// State and refs take the type of their initial value. If they start empty, declare a State or Ref.
/** @type {<T = unknown>(initial?: T | (() => T)) => State<T>} */
export const useState = hooks.useState
/** @type {<T = unknown>(initial?: T) => Ref<T>} */
export const useRef = hooks.useRef

/** @typedef {{busy: boolean, data?: ResponseBody, error?: ApiError}} RequestState */

/**
 * Sends a GET request whenever path or query changes, and returns {data, error, busy, reload}. The
 * previous data remains available while a request is in flight. The promise returned by reload
 * resolves when the request completes. No request is sent if path is empty.
 */
export function useRequest(path, query, options) {
  /** @type {State<RequestState>} */
  const [state, setState] = useState({ busy: true })
  const [reloadCount, setReloadCount] = useState(0)
  /** @type {Ref<((value?: unknown) => void)[]>} */
  const pendingReloads = useRef([])
  const key = path && path + stringify(query ?? {})
  useEffect(() => {
    if (!path) return
    const abort = new AbortController()
    setState((old) => ({ ...old, busy: true }))
    const finish = (state) => {
      setState({ ...state, busy: false })
      pendingReloads.current.splice(0).forEach((done) => done())
    }
    request('GET', path, { ...options, query, signal: abort.signal }).then(
      (data) => finish({ data }),
      (error) => error.name === 'AbortError' || finish({ error }),
    )
    return () => abort.abort()
  }, [key, reloadCount])
  const reload = useCallback(
    () =>
      new Promise((done) => {
        pendingReloads.current.push(done)
        setReloadCount((n) => n + 1)
      }),
    [],
  )
  return { ...state, reload }
}

/**
 * Calls f at an interval while the page is visible. A tick is skipped if the previous call is still
 * pending, because otherwise every request to a slow server would be aborted by the next.
 */
export function usePolling(milliseconds, f) {
  /** @type {Ref<() => unknown>} */
  const callback = useRef()
  callback.current = f
  useEffect(() => {
    let busy = false
    const timer = setInterval(async () => {
      if (document.hidden || busy) return
      busy = true
      try {
        await callback.current()
      } finally {
        busy = false
      }
    }, milliseconds)
    return () => clearInterval(timer)
  }, [milliseconds])
}

/** Calls f, debounced, after the portal has changed data. */
export function useWrites(f) {
  useEffect(() => {
    let timer
    const stop = watch('write', () => {
      clearTimeout(timer)
      timer = setTimeout(f, 300)
    })
    return () => {
      stop()
      clearTimeout(timer)
    }
  }, [f])
}

/**
 * Returns [run, busy, error, done]. The run function calls f unless a call is already in progress,
 * and stores any exception in error.
 * @param {Function} f
 * @returns {[run: (...args: unknown[]) => Promise<void>, busy: boolean, error: ApiError, done: boolean]}
 */
export function useAction(f) {
  /** @type {State<{busy?: boolean, error?: ApiError, done?: boolean}>} */
  const [state, setState] = useState({})
  const mounted = useRef(true)
  useEffect(
    () => () => {
      mounted.current = false
    },
    [],
  )
  const run = async (...args) => {
    if (state.busy) return
    setState({ busy: true })
    let error
    try {
      await f(...args)
    } catch (e) {
      error = e
    }
    if (mounted.current) setState({ error, done: !error })
  }
  return [run, state.busy, state.error, state.done]
}

/** A ref callback that scrolls the element into view when it is mounted. */
export const scrollIntoView = (element) => element?.scrollIntoView({ block: 'nearest' })

/** A decorative icon. The available names are listed in build.js. */
export const Icon = ({ name }) =>
  html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true">${icons[name].map(([tag, attributes]) => h(tag, attributes))}</svg>`

/** The title of a page. The children are its main actions. */
export function PageHeader({ title, description, children }) {
  return html`<header class="page-header">
    <div><h1>${title}</h1>${description && html`<p>${description}</p>`}</div>
    ${children && html`<div class="actions">${children}</div>`}
  </header>`
}

/** A section of a page. All properties are optional. */
export function Card({ title, description, actions, children }) {
  return html`<section class="card">
    ${
      title &&
      html`<header>
        <div><h2>${title}</h2>${description && html`<p>${description}</p>`}</div>
        ${actions && html`<div class="actions">${actions}</div>`}
      </header>`
    }
    ${children}
  </section>`
}

/** A short label. The optional tone is 'good', 'warn' or 'bad'. */
export const Badge = ({ tone, children }) =>
  html`<span class="badge ${tone ?? ''}">${children}</span>`

/** A labeled number, for use in an element of the class "stats". */
export const Stat = ({ label, children }) =>
  html`<div class="stat"><small>${label}</small><b>${children}</b></div>`

/** Explains why a list is empty. */
export function Empty({ icon = 'box', title, children }) {
  return html`<div class="empty"><${Icon} name=${icon} /><h3>${title}</h3><div>${children}</div></div>`
}

/** A tab bar. tabs maps keys to titles, and select is called with a key. */
export function Tabs({ label, tabs, selected, select }) {
  const keys = Object.keys(tabs)
  const onKeyDown = (e) => {
    const step = { ArrowRight: 1, ArrowLeft: keys.length - 1 }[e.key]
    if (!step) return
    const next = (keys.indexOf(selected) + step) % keys.length
    e.currentTarget.children[next].focus()
    select(keys[next])
  }
  return html`<div class="tabs" role="tablist" aria-label=${label} onKeyDown=${onKeyDown}>
    ${keys.map(
      (key) => html`<button type="button" role="tab" aria-selected=${key === selected}
        tabindex=${key === selected ? 0 : -1} onClick=${() => select(key)}>${tabs[key]}</button>`,
    )}
  </div>`
}

/** Displays code with a button that copies it, if the browser allows that. */
export function Snippet({ code }) {
  /** @type {State<string>} */
  const [copied, setCopied] = useState()
  const copy = () => navigator.clipboard.writeText(code).then(() => setCopied(code))
  return html`<div class="snippet">
    <pre>${code}</pre>
    ${
      navigator.clipboard &&
      html`<${Button} class="plain" aria-label=${copied === code ? 'Copied' : 'Copy'} action=${copy}>
        <${Icon} name=${copied === code ? 'check' : 'copy'} />
      <//>`
    }
  </div>`
}

/** Displays an error, if any, with an optional retry button. */
export function ErrorMessage({ error, retry }) {
  if (!error) return null
  // A SyntaxError means that the user entered or uploaded malformed data.
  const isApiError = error instanceof ApiError,
    isSyntaxError = error instanceof SyntaxError
  if (!isApiError && !isSyntaxError) console.error(error)
  if (error.code === 'mfa_enrollment_required')
    return html`<p class="problem" role="alert">This organization requires two-factor authentication. <a href="#security">Set it up</a></p>`
  return html`<div class="problem" role="alert" ref=${scrollIntoView}>
    ${isApiError ? error.message : (isSyntaxError ? 'Invalid input: ' : 'Unexpected error: ') + error.message}
    ${isApiError && error.code && html` <code>${error.code}</code>`}
    ${retry && html` <button type="button" onClick=${retry}>Retry</button>`}
  </div>`
}

/** Displays the state of a useRequest result. Its child is a function that renders the data. */
export function Loaded({ of, children }) {
  if (of.error) return html`<${ErrorMessage} error=${of.error} retry=${of.reload} />`
  return of.data ? children(of.data) : html`<p class="quiet">Loading …</p>`
}

/**
 * Returns the form's control that a validation error refers to, by name or by value. The API does
 * not identify the field, so the result is undefined unless exactly one control matches.
 */
function rejectedControl(form, { status, code, message }) {
  if ((status !== 400 && status !== 409) || code === 'invalid_grant') return undefined
  const subject = code.startsWith('query_')
    ? 'ql'
    : (/property named (\S+)/.exec(message)?.[1] ?? message.split(/ must |[:;]/)[0])
  const singular = (word) => word.toLowerCase().replace(/s$/, '')
  const words =
    subject
      .replace(/".*?"/g, '')
      .match(/\w{3,}|^ql$/g)
      ?.map(singular) ?? []
  const matches = [...form.querySelectorAll('label.field > [name]:enabled')].filter(
    ({ name, value }) =>
      words.includes(singular(name)) || (value && message.includes(stringify(value))),
  )
  return matches.length === 1 && !matches[0].closest('details:not([open]), [hidden]')
    ? matches[0]
    : undefined
}

// The {control, message} of the enclosing form's error, if the error belongs to one field.
const FieldError = createContext(undefined)

/** A form that calls action on submit, with the values keyed by field name and the form element. */
export function Form({ action, button = 'Save', success = 'Done.', danger, children }) {
  /** @type {Ref<HTMLFormElement>} */
  const form = useRef()
  const [run, busy, error, done] = useAction(async () =>
    action(Object.fromEntries(new FormData(form.current)), form.current),
  )
  const control = useMemo(() => error && rejectedControl(form.current, error), [error])
  useLayoutEffect(() => {
    control?.setAttribute('aria-invalid', 'true')
    control?.focus()
    return () => control?.removeAttribute('aria-invalid')
  }, [control])
  return html`<form ref=${form} onSubmit=${(e) => {
    e.preventDefault()
    run()
  }}>
    <${FieldError.Provider} value=${control && { control, message: error.message }}>${children}<//>
    <${ErrorMessage} error=${!control && error} />
    <p><button class=${danger ? 'danger' : 'primary'} disabled=${busy}>${button}</button> <span class="good" role="status">${done && success}</span></p>
  </form>`
}

/** A labeled form control. Renders an input element unless children are given. */
export function Field({ label, hint, children, ...input }) {
  /** @type {Ref<HTMLLabelElement>} */
  const element = useRef()
  const error = hooks.useContext(FieldError)
  if (input.type === 'email') Object.assign(input, emailInput)
  return html`<label class="field" ref=${element}><span>${label}</span>
    ${children ?? html`<input autocomplete="off" ...${input} />`}
    ${error && element.current?.contains(error.control) && html`<small class="bad" role="alert">${error.message}</small>`}
    ${hint && html`<small>${hint}</small>`}
  </label>`
}

// A browser's own field for an address rejects accented letters, and rewrites the domain.
const emailInput = {
  type: 'text',
  inputmode: 'email',
  pattern: '\\s*\\S+@\\S+\\s*',
  title: 'An email address',
  autocapitalize: 'none',
  spellcheck: false,
}

/** The field for a second factor. */
export function CodeField() {
  return html`<${Field} label="Authentication code" name="mfa_code" autocomplete="one-time-code" autocapitalize="off" spellcheck=${false} required autofocus
    hint="Enter the code from your authenticator app, or a recovery code. Each code works once." />`
}

/**
 * A modal dialog that is open while it is mounted. It calls close when the user dismisses it, and
 * stays open if close returns false. A drawer is a full-height panel at the side of the window.
 */
export function Dialog({ title, close, wide, drawer, children }) {
  /** @type {Ref<HTMLDialogElement>} */
  const dialog = useRef()
  useLayoutEffect(() => {
    dialog.current.showModal()
  }, [])
  return html`<dialog ref=${dialog} class=${drawer ? 'drawer' : wide ? 'wide' : ''} aria-label=${title}
      onClose=${() => close() === false && dialog.current.showModal()} onMouseDown=${(e) => e.target === dialog.current && close()}>
    <header><h2>${title}</h2><button class="plain" aria-label="Close" onClick=${close}><${Icon} name="x" /></button></header>
    ${children}
  </dialog>`
}

/** A button that runs an action, after an optional confirmation, and displays any error. */
export function Button({ action, confirm: confirmation, class: className, children, ...rest }) {
  const [run, busy, error] = useAction(action)
  return html`<button type="button" class=${className} disabled=${busy} ...${rest}
      onClick=${(e) => {
        e.stopPropagation()
        if (!confirmation || confirm(confirmation)) run()
      }}>${children}</button>
    <${ErrorMessage} error=${error} />`
}

/** A button that downloads a file streamed by the server. */
export function Download({ path, query, class: className, children }) {
  /** @type {State<{started?: boolean, error?: ApiError}>} */
  const [state, setState] = useState({})
  const start = () => {
    setState({ started: true })
    download(path, query, (error) => setState({ error }))
  }
  return html`<${Button} class=${className} action=${start}>${children}<//>
    <${ErrorMessage} error=${state.error} />
    ${state.started && html` <small role="status">Download started. Your browser shows its progress, and you can continue working.</small>`}`
}

/** A table of rows. Each column is [title, cell render function, optional CSS class]. */
export function Table({ columns, rows, empty = 'No items yet.', open }) {
  if (!rows.length) return html`<p class="quiet">${empty}</p>`
  return html`<div class="scroll" tabindex="0"><table>
    <thead><tr>${columns.map(([title, , className]) => (title ? html`<th class=${className}>${title}</th>` : html`<td />`))}</tr></thead>
    <tbody>${rows.map(
      (row) => html`<tr class=${open ? 'link' : ''} onClick=${open && (() => open(row))}>
      ${columns.map(([, renderCell, className]) => html`<td class=${className}>${renderCell(row)}</td>`)}</tr>`,
    )}</tbody>
  </table></div>`
}

/** Shows only the first rows until the user expands the list. Its child renders the rows. */
export function Shortened({ rows, children }) {
  const limit = 3
  const [expanded, expand] = useState(false)
  return html`${children(expanded ? rows : rows.slice(0, limit))}
    ${
      rows.length > limit &&
      html`<p><button aria-expanded=${expanded} onClick=${() => expand(!expanded)}>${expanded ? 'Show fewer' : `Show all ${rows.length}`}</button></p>`
    }`
}

/** Displays client credentials. A client secret is displayed only once, when it is generated. */
export function Credentials({ path, of }) {
  const loaded = useRequest(path)
  /** @type {State<{client_id: string, client_secret: string}>} */
  const [generated, setGenerated] = useState()
  const regenerate = async () => {
    setGenerated((await request('POST', path)).credentials)
    loaded.reload()
  }
  return html`<${Loaded} of=${loaded}>${({ credentials }) => html`
    <pre>client_id=${credentials.client_id}${generated && `\nclient_secret=${generated.client_secret}`}</pre>
    ${generated && html`<p role="status"><b>Copy the secret now: it will not be shown again.</b></p>`}
    <p class="quiet">The client ID is public. The secret grants full access to this ${of}, so use it only on servers, never in mobile apps or web pages.</p>
    <p><${Button} confirm="Generate a new secret? The current secret and all tokens issued with it will be revoked immediately." action=${regenerate}>Generate new secret<//></p>`}<//>`
}

/** Displays a property value on one line. */
export function Value({ of: value, name }) {
  if (value === undefined) return null
  if (value === null) return html`<i class="quiet">null</i>`
  if ((name === 'created' || name === 'modified') && typeof value === 'number')
    return html`<${Time} at=${value} />`
  if (typeof value === 'string') return value.length > 120 ? value.slice(0, 120) + '…' : value
  if (typeof value === 'boolean') return value ? 'true' : 'false'
  if (
    name === 'location' &&
    typeof value.latitude === 'number' &&
    typeof value.longitude === 'number'
  )
    return `${value.latitude.toFixed(3)}, ${value.longitude.toFixed(3)}`
  const text = stringify(value)
  return typeof value === 'number' || JSON.isRawJSON?.(value)
    ? text
    : html`<code>${text.length > 80 ? text.slice(0, 80) + '…' : text}</code>`
}

// Shared, because creating a formatter costs as much as about 100 format calls.
const dateFormat = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'medium' })

/** Displays a Unix time in milliseconds as local time, with UTC in a tooltip. */
export function Time({ at }) {
  if (!at) return '–'
  // Clients can store numbers that are outside the range of a Date.
  const date = new Date(typeof at === 'object' ? NaN : at)
  if (isNaN(date.getTime())) return stringify(at)
  return html`<time datetime=${date.toISOString()} title=${date.toISOString()}>${dateFormat.format(date)}</time>`
}

/** Formats a number for the user's locale. */
export const count = (n) => numberFormat.format(Number(n))
const numberFormat = new Intl.NumberFormat()

/** Formats a byte count with a binary unit. */
export function size(bytes) {
  const units = ['bytes', 'KiB', 'MiB', 'GiB', 'TiB']
  const unit = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, bytes)) / 10))
  return `${Number((bytes / 1024 ** unit).toPrecision(3)).toLocaleString()} ${units[unit]}`
}

/** Saves a blob as a downloaded file. */
export function save(name, blob) {
  const link = document.createElement('a')
  // Override the content type so that the file is never rendered in the portal's origin.
  link.href = URL.createObjectURL(blob.slice(0, blob.size, 'application/octet-stream'))
  link.download = name
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000)
}
