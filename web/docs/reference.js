// The page around the OpenAPI viewer. It fetches a document with the reader's credentials, and
// passes only the document to the sandboxed frame.

import { annotate } from './annotate.js'
import { openRequest } from './request.js'
import { basePath, element, find, theme } from './ui.js'

const form = find('main form')
const status = find('main [role=status]')
const download = find('main [download]')
const tryButton = find('main [name=try]')
const server = location.origin + basePath
const portal = await import('portal').catch(() => {}) // The portal can be disabled.
const session = portal && portal.currentSession()

/** Returns the URL path of an application, or an empty string if the name is empty. */
function pathOf(name) {
  if (name && (!/^[^/]+\/[^/]+$/.test(name) || /(^|\/)\.\.?(\/|$)/.test(name)))
    throw new Error('the application must have the form ORGANIZATION/APPLICATION')
  return name && '/' + name.split('/').map(encodeURIComponent).join('/')
}

/** Fetches the document of the application at a path, or of the server if app is empty. */
async function fetchDocument(app, token, signal) {
  const path = app + '/openapi.json'
  if (app && !token && portal && session) return portal.request('GET', path, { as: 'blob', signal })
  const headers = token ? { Authorization: 'Bearer ' + token } : {}
  const response = await fetch(basePath + path, { headers, signal })
  if (response.status === 401) throw new Error('enter a valid token, or sign in to the portal')
  if (!response.ok) throw new Error((await response.json()).error_description)
  return response.blob()
}

let frame, loading
let operations = [] // of the displayed document
const send = (message) => frame?.contentWindow?.postMessage(message, '*') // Its origin is opaque.

async function load() {
  loading?.abort()
  const { signal } = (loading = new AbortController())
  // Each document gets a new frame, so that one tenant's content never sees that of another.
  frame?.remove()
  download.hidden = tryButton.disabled = true
  status.textContent = 'Loading…'
  try {
    const app = pathOf(form.app.value.trim())
    const text = await (await fetchDocument(app, form.token.value.trim(), signal)).text()
    signal.throwIfAborted()
    const spec = JSON.parse(text)
    annotate(spec, server, app)
    operations = Object.entries(spec.paths).flatMap(([path, item]) =>
      Object.keys(item)
        .filter((method) => item[method].tags)
        .map((method) => ({ spec, base: server + app, path, method })),
    )
    frame = element('iframe', {
      title: 'API reference',
      sandbox: 'allow-scripts',
      allow: 'clipboard-write *',
      src: basePath + '/docs/api/viewer',
    })
    const start = () => send({ spec, theme: theme(), section: location.hash.slice(1) })
    frame.addEventListener('load', start, { once: true })
    status.after(frame)
    URL.revokeObjectURL(download.href)
    download.href = URL.createObjectURL(new Blob([text], { type: 'application/json' }))
    download.hidden = false
  } catch (error) {
    if (!signal.aborted) status.textContent = `Failed to load the API reference: ${error.message}`
  }
}

// Messages from the frame are untrusted. They can only end the wait, set the URL's fragment, and
// select the operation whose form the reader can open.
addEventListener('message', ({ source, data }) => {
  if (source !== frame?.contentWindow) return
  status.textContent = ''
  if (data.section) history.replaceState(null, '', '#' + data.section)
  const operation = operations.find((o) => o.method === data.method && o.path === data.path)
  tryButton.disabled = !operation
  tryButton.onclick = () => openRequest(operation, form.token)
})
addEventListener('themechange', () => send({ theme: theme() }))
addEventListener('hashchange', () => send({ section: location.hash.slice(1) }))

if (session) {
  form.token.placeholder = 'Needed only for “Try it”'
  for (const { applications } of Object.values(session.user.organizations ?? {}))
    for (const value of Object.keys(applications ?? {}))
      find('datalist').append(element('option', { value }))
}
form.app.value = new URLSearchParams(location.search).get('app') ?? ''
form.onsubmit = (event) => {
  event.preventDefault()
  history.replaceState(null, '', '?' + new URLSearchParams({ app: form.app.value.trim() }))
  load()
}
load()
