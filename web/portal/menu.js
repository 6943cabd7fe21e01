// The sidebar.

import { collectionsOf, isBuiltIn, isSuperuser, segment } from './api.js'
import { applicationPages, systemPages } from './pages.js'
import { html, useRequest, useState, useWrites, count, Icon } from './ui.js'

/** The sidebar of an application, which lists its collections and pages. */
export function ApplicationMenu({ org, app, page, rest }) {
  const path = `/${segment(org)}/${segment(app)}`
  const collection = applicationPages[page]?.perCollection ? rest[0] : undefined
  return html`<${Menu} label=${app} title=${collection ?? applicationPages[page]?.title}>
    <${Link} href="#${path}" icon="house" current=${page === ''}>Overview<//>
    <${Link} href="#${path}/settings" icon="settings-2" current=${page === 'settings'}>Settings<//>
    <${Collections} path=${path} current=${collection} page=${collection ? page : 'data'} />
    ${['Authentication', 'Build', 'Operate'].map(
      (name) =>
        html`<${Group} name=${name} pages=${applicationPages} prefix="#${path}/" current=${page} />`,
    )}
  <//>`
}

/** The sidebar of all pages outside an application. */
export function SystemMenu({ system }) {
  return html`<${Menu} label="Pages" title=${systemPages[system]?.title ?? 'Organizations'}>
    <${Link} href="#/" icon="building-2" current=${!system}>Organizations<//>
    ${(isSuperuser() ? ['Server', 'Account'] : ['Account']).map(
      (name) => html`<${Group} name=${name} pages=${systemPages} prefix="#" current=${system} />`,
    )}
  <//>`
}

/** A sidebar. On small screens, it collapses into a button with the given title. */
function Menu({ label, title, children }) {
  const [expanded, setExpanded] = useState(false)
  return html`<nav class=${expanded ? 'menu unfolded' : 'menu'} aria-label=${label}
      onClick=${(e) => e.target.closest('a') && setExpanded(false)}>
    <button class="fold" aria-expanded=${expanded} onClick=${() => setExpanded(!expanded)}>
      <${Icon} name="menu" />${title ?? 'Menu'}
    </button>
    ${children}
  </nav>`
}

const Link = ({ href, icon, current, children }) =>
  html`<a href=${href} aria-current=${current ? 'page' : undefined}><${Icon} name=${icon} />${children}</a>`

function Group({ name, pages, prefix, current }) {
  const links = Object.entries(pages)
    .filter(([, page]) => page.group === name)
    .map(
      ([key, { title, icon }]) =>
        html`<${Link} href=${prefix + key} icon=${icon} current=${key === current}>${title}<//>`,
    )
  return html`<h2>${name}</h2>${links}`
}

/** Links to the given page of each collection. The built-in collections are collapsed. */
function Collections({ path, page, current }) {
  const loaded = useRequest(path, undefined, { quiet: true })
  const [filter, setFilter] = useState('')
  // A write may change the entity counts.
  useWrites(loaded.reload)
  const all = collectionsOf(loaded.data)
  const links = (builtIn) =>
    all
      .filter((c) => isBuiltIn(c.name) === builtIn && c.name.includes(filter.trim().toLowerCase()))
      .map(
        (
          c,
        ) => html`<${Link} href="#${path}/${page}/${segment(c.name)}" icon="table-2" current=${c.name === current}>
          ${c.name}${c.count !== undefined && html`<span class="count">${count(c.count)}</span>`}
        <//>`,
      )
  return html`<h2>Collections</h2>
    ${
      all.length > 20 &&
      html`<input type="search" placeholder="Filter collections" aria-label="Filter collections"
        value=${filter} onInput=${(e) => setFilter(e.target.value)} />`
    }
    ${links(false)}
    <${Link} href="#${path}/design" icon="plus">New collection<//>
    <details open=${isBuiltIn(current) || filter !== ''}>
      <summary><${Icon} name="chevron-right" />Built-in</summary>
      ${links(true)}
    </details>`
}
