// The dialog that sends a request. It belongs to the page and not to the viewer's frame, so the
// frame never sees a token, a request or a response. It inserts all content as text.

import { enhanceCode } from './code.js'
import { element, find } from './ui.js'

const dialog = find('.request')
const form = find('.request form')
const status = find('.request [role=status]')
const result = find('.request section')

const maxDisplayed = 200_000 // characters of a response body

const field = (name, hint, input) =>
  element('label', {}, name + ' ', element('small', {}, hint), input)

const details = (title, ...children) =>
  element('details', {}, element('summary', {}, title), ...children)

function codeBlock(text, language) {
  const code = element('code', { className: 'language-' + language }, text)
  const block = element('pre', {}, code)
  enhanceCode(code)
  return block
}

/** Returns the URL for a path and the inputs of its parameters. */
function urlOf(base, path, parameters) {
  const filled = path.replace(/\{(\w+)\}/g, (placeholder, name) => {
    const { input } = parameters.find((p) => p.in === 'path' && p.name === name)
    return encodeURIComponent(input.value) || placeholder
  })
  const query = parameters.filter((p) => p.in === 'query' && p.input.value)
  const search = new URLSearchParams(query.map((p) => [p.name, p.input.value])).toString()
  return base + filled.replace(/\/$/, '') + (search && '?' + search)
}

/** Indents JSON without rounding its numbers. It returns any other text unchanged. */
function indent(text) {
  try {
    const keepDigits = (_, value, context) =>
      typeof value === 'number' && JSON.rawJSON ? JSON.rawJSON(context.source) : value
    return JSON.stringify(JSON.parse(text, keepDigits), null, 2)
  } catch {
    return text
  }
}

/** Displays a response while it arrives, because a live query never ends. Returns its text. */
async function display(response) {
  if (response.type === 'opaqueredirect')
    status.textContent = 'The server responded with a redirect, which this page does not follow.'
  else status.textContent = `Status ${response.status} ${response.statusText}`
  const headers = [...response.headers].map((header) => header.join(': ')).join('\n')
  const body = element('div')
  result.replaceChildren(details('Response headers', codeBlock(headers, 'http')), body)
  const type = response.headers.get('Content-Type') ?? ''
  if (!response.body || !/^text|json/.test(type)) {
    body.append(type && `The body has the type ${type}. Use curl to save it.`)
    return ''
  }
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
  let text = ''
  while (text.length <= maxDisplayed) {
    const { value, done } = await reader.read()
    if (done) return text
    text += value
    const start = indent(text.slice(0, maxDisplayed))
    body.replaceChildren(codeBlock(start, type.includes('json') ? 'json' : 'text'))
  }
  body.prepend(`Only the first ${maxDisplayed} characters are displayed.`)
  return ''
}

let sending
async function send(url, init) {
  sending?.abort()
  const controller = (sending = new AbortController())
  const { signal } = controller
  status.textContent = 'Sending…'
  result.replaceChildren()
  try {
    if (/\/\.\.?(\/|$)/.test(url.split('?')[0]))
      throw new Error('a browser cannot send the name “.” or “..”')
    const response = await fetch(url, { ...init, credentials: 'omit', redirect: 'manual', signal })
    status.scrollIntoView()
    const [, token] = /"access_token" ?: ?"([\w.-]+)"/.exec(await display(response)) ?? []
    if (token) {
      const button = element('button', {}, 'Use this token')
      button.onclick = () => {
        form.token.value = token
        form.token.oninput()
        button.textContent = 'Token entered'
      }
      result.prepend(button)
    }
    status.scrollIntoView()
  } catch (error) {
    if (!signal.aborted) status.textContent = `Failed to send the request: ${error.message}`
  }
  controller.abort() // Stop downloading a body that is not displayed.
}

const pathValues = new Map() // Readers usually try several operations on the same application.

/**
 * Opens the form for an operation. base must be a URL on the page's own server. tokenInput is the
 * page's field for the token, which the dialog keeps up to date.
 */
export function openRequest({ spec, base, path, method }, tokenInput) {
  const item = spec.paths[path]
  const operation = item[method]
  const parameters = [...(item.parameters ?? []), ...(operation.parameters ?? [])].map((entry) => {
    const parameter = entry.$ref ? spec.components.parameters[entry.$ref.split('/').pop()] : entry
    const { name, required = false, example = '' } = parameter
    const value = parameter.in === 'path' ? pathValues.get(name) : required && example
    const input = element('input', { required, value: value || '', autocapitalize: 'off' })
    if (parameter.in === 'path') input.oninput = () => pathValues.set(name, input.value)
    return { ...parameter, input }
  })
  const fieldsOf = (required) =>
    parameters
      .filter((p) => p.input.required === required)
      .map((p) => field(p.name, p.description ?? '', p.input))

  const { 'application/json': json, ...others } = operation.requestBody?.content ?? {}
  const fileType = Object.keys(others).find((type) => !type.includes('form'))
  const text = element('textarea', { rows: 6, spellcheck: false })
  text.value = json ? JSON.stringify(json.example ?? {}, null, 2) : ''
  const file = element('input', { type: 'file', required: !!fileType && !json })

  const optional = fieldsOf(false)
  find('.request form > div').replaceChildren(
    ...fieldsOf(true),
    optional.length ? details('Optional parameters', ...optional) : '',
    json ? field('Body', 'JSON', text) : '',
    fileType ? field('File', 'sent as the body', file) : '',
  )
  find('#requestTitle').textContent = operation.summary
  method = method.toUpperCase()
  form.oninput = () =>
    (find('.request form code').textContent = `${method} ${urlOf(base, path, parameters)}`)
  form.oninput()
  form.token.value = tokenInput.value
  form.token.oninput = () => (tokenInput.value = form.token.value)
  form.onsubmit = (event) => {
    event.preventDefault()
    const filled = parameters.filter((p) => p.in === 'header' && p.input.value)
    const headers = Object.fromEntries(filled.map((p) => [p.name, p.input.value]))
    const token = form.token.value.trim()
    if (token) headers.Authorization = 'Bearer ' + token
    const [upload] = file.files
    if (upload) headers['Content-Type'] = upload.type || 'application/octet-stream'
    else if (text.value) headers['Content-Type'] = 'application/json'
    send(urlOf(base, path, parameters), { method, headers, body: upload ?? (text.value || null) })
  }
  sending?.abort()
  status.textContent = ''
  result.replaceChildren()
  dialog.showModal()
}

form.close.onclick = () => dialog.close()
dialog.onclose = () => {
  if (!dialog.open) sending?.abort() // The event can arrive after the dialog has been reopened.
}
