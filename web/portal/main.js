// Entry point: the portal's layout and its router, which selects a page by the URL fragment.

import {
  clearRequestLog,
  currentSession,
  curl,
  isSuperuser,
  refreshUser,
  segment,
  serverURL,
  signIn,
  signOut,
  requestLog,
  watch,
} from './api.js'
import { html, render, useEffect, useLayoutEffect, useState } from './ui.js'
import { Warnings } from './application.js'
import { Home, Organization } from './home.js'
import { ApplicationMenu, SystemMenu } from './menu.js'
import { applicationPages, deployedBy, guideOf, systemPages } from './pages.js'
import { WithheldNotice, useWithheld } from './security.js'
import { SignIn } from './signin.js'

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
  const [path, search = ''] = hash.replace(/^#/, '').split(/\?(.*)/s)
  const query = Object.fromEntries(new URLSearchParams(search))
  if (path && !path.startsWith('/')) return { system: path, query }
  let names
  // Decoding fails if the URL is truncated inside a percent-encoded character.
  try {
    names = path.split('/').slice(1).map(decodeURIComponent)
  } catch {
    return { system: path }
  }
  const [org, app, page = '', ...rest] = names
  return { org, app, page, rest, query }
}

/**
 * Returns the title of a route's page. Entities and queries share their collection's page.
 * @param {Route} route
 */
const pageTitle = ({ system, org, app, page, rest }) =>
  [
    systemPages[system]?.title,
    org,
    app,
    page && applicationPages[page]?.title,
    applicationPages[page]?.perCollection && rest[0],
  ]
    .filter((name) => name)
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
      scrollTo(0, 0)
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
    <button class="skip" onClick=${() => document.querySelector('main').focus()}>Skip to content</button>
    <header class="top">
      <a class="brand" href="#/"><img src="icon.svg" alt="" /> Trellis</a>
      <nav aria-label="Breadcrumb">
        ${route.org && html`<span>/</span><a href="#/${segment(route.org)}">${route.org}</a>`}
        ${route.app && html`<span>/</span><a href="#/${segment(route.org)}/${segment(route.app)}">${route.app}</a>`}
      </nav>
      <nav class="end" aria-label="Server">
        <a href="${serverURL}/docs/${guideOf(route)}" target="_blank" title="Open the guide to this page in a new tab">Guide</a>
        ${isSuperuser() && html`<a href="#cluster">Cluster</a>`}
        <a href="#account">${session.user.username}</a>
        <button class="plain" onClick=${signOut}>Sign out</button>
      </nav>
    </header>
    <div class="body">
      ${route.app ? html`<${ApplicationMenu} ...${route} key=${route.org + '/' + route.app} />` : html`<${SystemMenu} ...${route} />`}
      <main tabindex="-1">
        ${!route.system && !route.org && html`<${WithheldNotice} names=${withheld}><a href="#security">Set it up</a><//>`}
        ${route.app ? html`<${Warnings} ...${route} deployed=${deployedBy(route)} key=${route.org + '/' + route.app}><${Page} route=${route} /><//>` : html`<${Page} route=${route} withheld=${withheld} />`}
      </main>
    </div>
    <${RequestLog} />`
}

function Page({ route, withheld }) {
  if (route.system) {
    const View = systemPages[route.system]?.View
    return View
      ? html`<${View} query=${route.query} withheld=${withheld} />`
      : html`<${NotFound} />`
  }
  if (!route.org) return html`<${Home} />`
  if (!route.app) return html`<${Organization} org=${route.org} key=${route.org} />`
  const path = `/${segment(route.org)}/${segment(route.app)}`
  const { View, perCollection } = applicationPages[route.page] ?? {}
  if (!View || (route.page === 'data' && !route.rest[0])) return html`<${NotFound} />`
  const key = [path, route.page, perCollection && route.rest[0]].join('/')
  return html`<${View} path=${path} org=${route.org} app=${route.app} rest=${route.rest} query=${route.query} key=${key} />`
}

const NotFound = () => html`<h1>Page not found</h1><p><a href="#/">Go to organizations</a></p>`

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
