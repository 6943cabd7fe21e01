// Entry point: the portal's layout and its router, which selects a page by the URL fragment.

import {
  clearRequestLog,
  currentSession,
  curl,
  isSuperuser,
  refreshUser,
  segment,
  signIn,
  signOut,
  requestLog,
  watch,
} from './api.js'
import {
  html,
  render,
  useEffect,
  useLayoutEffect,
  useState,
  useRequest,
  useWrites,
  count,
  Dialog,
} from './ui.js'
import { SignIn, Account } from './signin.js'
import { Security, WithheldNotice, useWithheld } from './security.js'
import { Home, Organization } from './home.js'
import { Application, OpenAccessWarning } from './application.js'
import { Collection } from './collection.js'
import { Access } from './access.js'
import { Push } from './push.js'
import { SystemTasks, Tasks } from './tasks.js'
import { Webhooks } from './webhooks.js'
import { Counters } from './counters.js'
import { Transfer } from './transfer.js'
import { Cluster } from './cluster.js'
import { Performance } from './performance.js'

// Application pages, keyed by path segment: [menu title, component].
const pages = {
  '': ['Overview', Application],
  access: ['Access', Access],
  push: ['Push', Push],
  webhooks: ['Webhooks', Webhooks],
  tasks: ['Tasks', Tasks],
  counters: ['Counters', Counters],
  transfer: ['Export and import', Transfer],
}

// Server-wide pages: [title, component, superuser only]. Their fragments have no leading slash,
// so they cannot collide with organization names.
const system = {
  cluster: ['Cluster', Cluster, true],
  performance: ['Performance', Performance, true],
  tasks: ['Tasks', SystemTasks, true],
  account: ['Your account', Account],
  security: ['Security', Security],
}

/**
 * A server-wide page if system is set, and otherwise an organization or application page.
 * @typedef {object} Route
 * @property {string} [system]
 * @property {string} [org]
 * @property {string} [app]
 * @property {string} [page]
 * @property {string[]} [rest] the path segments after the page
 * @property {Record<string, string>} [query]
 */

/**
 * Parses a URL fragment.
 * @returns {Route}
 */
function parseRoute(hash) {
  const [path, query = ''] = hash.replace(/^#/, '').split(/\?(.*)/s)
  if (path && !path.startsWith('/')) return { system: path }
  let names
  // Decoding fails if the URL is truncated inside a percent-encoded character.
  try {
    names = path.split('/').slice(1).map(decodeURIComponent)
  } catch {
    return { system: path }
  }
  const [org, app, page = '', ...rest] = names
  return { org, app, page, rest, query: Object.fromEntries(new URLSearchParams(query)) }
}

/**
 * Returns the title of a route's page. Entities and queries share their collection's page.
 * @param {Route} route
 */
const pageTitle = ({ system, org, app, page, rest }) =>
  [system ?? '', org, app, page, rest?.[0]]
    .filter((name) => name)
    .map((name) => pages[name]?.[0] ?? name)
    .reverse()
    .concat('Trellis')
    .join(' – ')

function Portal() {
  const [requested, setRoute] = useState(parseRoute(location.hash))
  const [, rerender] = useState(0)
  useLayoutEffect(() => watch('session', () => rerender((n) => n + 1)), [])
  useLayoutEffect(() => {
    let page = pageTitle(parseRoute(location.hash))
    const onHashChange = async () => {
      await redeemSetupCode()
      const next = parseRoute(location.hash)
      setRoute(next)
      // Keep the request log if the page is the same, for example when a dialog closes.
      if (page === (page = pageTitle(next))) return
      clearRequestLog()
      // Move the focus to the new page for keyboard and screen reader users.
      document.querySelector('main')?.focus()
    }
    addEventListener('hashchange', onHashChange)
    return () => removeEventListener('hashchange', onHashChange)
  }, [])
  const session = currentSession()
  const withheld = useWithheld(session)
  // An organization that requires a second factor leads to the page on which it is set up. So does
  // the start page if the user has no other organization.
  const mustEnroll = requested.org
    ? withheld.some((name) => name.toLowerCase() === requested.org.toLowerCase())
    : !requested.system &&
      withheld.length > 0 &&
      withheld.length === Object.keys(session.user.organizations).length
  useEffect(() => {
    if (mustEnroll) location.replace('#security')
  }, [mustEnroll])
  /** @type {Route} */
  const route = mustEnroll ? { system: 'security' } : requested
  document.title = session ? pageTitle(route) : 'Trellis'
  if (!session) return html`<${SignIn} />`
  return html`
    <header class="top">
      <a class="brand" href="#/"><img src="icon.svg" alt="" /> Trellis</a>
      <nav aria-label="Breadcrumb">
        ${route.org && html`<span>/</span><a href="#/${segment(route.org)}">${route.org}</a>`}
        ${route.app && html`<span>/</span><a href="#/${segment(route.org)}/${segment(route.app)}">${route.app}</a>`}
      </nav>
      <nav class="end" aria-label="Server">
        ${Object.entries(system).map(([name, [title, , superuser]]) => name !== 'account' && (!superuser || isSuperuser()) && html`<a href="#${name}">${title}</a>`)}
        <a href="#account">${session.user.username}</a>
        <button class="plain" onClick=${signOut}>Sign out</button>
      </nav>
    </header>
    <div class="body">
      ${route.app && html`<${Menu} ...${route} key=${route.org + '/' + route.app} />`}
      <main tabindex="-1">
        ${!route.system && !route.org && html`<${WithheldNotice} names=${withheld}><a href="#security">Set it up</a><//>`}
        ${route.app ? html`<${OpenAccessWarning} ...${route} key=${route.org + '/' + route.app}><${Page} route=${route} /><//>` : html`<${Page} route=${route} withheld=${withheld} />`}
      </main>
    </div>
    <${RequestLog} />`
}

function Page({ route, withheld }) {
  if (route.system) {
    const [, View] = system[route.system] ?? []
    return View ? html`<${View} withheld=${withheld} />` : html`<${NotFound} />`
  }
  if (!route.org) return html`<${Home} />`
  if (!route.app) return html`<${Organization} org=${route.org} key=${route.org} />`
  const path = `/${segment(route.org)}/${segment(route.app)}`
  if (route.page === 'data' && route.rest[0])
    return html`<${Collection} path=${path} collection=${route.rest[0]} entity=${route.rest[1]} query=${route.query} key=${path + '/' + route.rest[0]} />`
  const [, View] = pages[route.page] ?? []
  return View
    ? html`<${View} path=${path} org=${route.org} app=${route.app} rest=${route.rest} query=${route.query} key=${path + route.page} />`
    : html`<${NotFound} />`
}

const NotFound = () => html`<h1>Page not found</h1><p><a href="#/">Go to organizations</a></p>`

/** The sidebar, which lists an application's pages and collections. */
function Menu({ org, app, page, rest }) {
  const path = `/${segment(org)}/${segment(app)}`
  const loaded = useRequest(path, undefined, { quiet: true })
  const [adding, setAdding] = useState(false)
  // The menu is collapsible only on small screens.
  const [expanded, setExpanded] = useState(false)
  const [filter, setFilter] = useState('')
  // A write may change the entity counts.
  useWrites(loaded.reload)
  const collections = Object.values(loaded.data?.entities[0]?.metadata.collections ?? {}).sort(
    (a, b) => (a.name < b.name ? -1 : 1),
  )
  const add = (e) => {
    e.preventDefault()
    const name = String(new FormData(e.target).get('name')).trim()
    setAdding(false)
    setExpanded(false)
    if (name) location.hash = `#${path}/data/${segment(name)}`
  }
  return html`<nav class=${'menu' + (expanded ? ' unfolded' : '')} aria-label=${app} onClick=${(e) => e.target.closest('a') && setExpanded(false)}>
    <button class="fold" aria-expanded=${expanded} onClick=${() => setExpanded(!expanded)}>${page === 'data' ? rest[0] : pages[page]?.[0]} ▾</button>
    ${Object.entries(pages).map(([name, [title]]) => html`<a href=${'#' + path + (name && '/' + name)} aria-current=${page === name ? 'page' : undefined}>${title}</a>`)}
    <h2>Collections <button class="plain" title="New collection" aria-label="New collection" onClick=${() => setAdding(true)}>+</button></h2>
    ${collections.length > 20 && html`<input type="search" placeholder="Filter collections" aria-label="Filter collections" value=${filter} onInput=${(e) => setFilter(e.target.value)} />`}
    ${collections
      .filter((c) => c.name.includes(filter.trim().toLowerCase()))
      .map(
        (
          c,
        ) => html`<a href="#${path}/data/${segment(c.name)}" aria-current=${page === 'data' && rest[0] === c.name ? 'page' : undefined}>
      ${c.name}${c.count !== undefined && html`<span class="count">${count(c.count)}</span>`}</a>`,
      )}
    ${
      adding &&
      html`<${Dialog} title="New collection" close=${() => setAdding(false)}>
      <form onSubmit=${add}>
        <p class="quiet">The collection is created when you add its first entity.</p>
        <input name="name" placeholder="e.g. orders" autofocus required aria-label="Name" />
        <button class="primary">Open</button>
      </form>
    <//>`
    }
  </nav>`
}

/** Displays the current page's requests as curl commands. */
function RequestLog() {
  const [, rerender] = useState(0)
  const [open, setOpen] = useState(false)
  useEffect(() => watch('requestLog', () => rerender((n) => n + 1)), [])
  return html`<aside class="trail" aria-label="Requests"><details onToggle=${(e) => setOpen(e.target.open)}>
    <summary>API requests for this page (curl)</summary>
    <p class="quiet">Set <code>TOKEN</code> to an access token first. See <a href="#account">your account</a> for how to get one.</p>
    ${open && requestLog.map((entry) => html`<pre class=${entry.status >= 400 ? 'failed' : ''}>${navigator.clipboard && html`<button class="plain" onClick=${() => navigator.clipboard.writeText(curl(entry))}>Copy</button>`}${curl(entry) + '\n'}<span class="quiet"># ${entry.file ? 'file download' : entry.status === undefined ? 'pending' : `${entry.status || 'no response'} in ${entry.duration.toFixed(0)} ms`}</span></pre>`)}
  </details></aside>`
}

/** Signs in the superuser with the one-time code in the setup link that a new server prints. */
async function redeemSetupCode() {
  const [, code] = /^#setup\?code=(.*)$/.exec(location.hash) ?? []
  if (!code) return
  history.replaceState(null, '', '#/')
  // If the link was already used, redeeming the code again would revoke the current session.
  if (
    isSuperuser() &&
    (await refreshUser().then(
      () => true,
      () => false,
    ))
  )
    return
  // If the code is no longer valid, the sign-in form is displayed instead.
  await signIn({
    grant_type: 'authorization_code',
    client_id: 'portal',
    code,
    code_verifier: code,
  }).catch(() => {})
}

await redeemSetupCode()
render(html`<${Portal} />`, document.body)
