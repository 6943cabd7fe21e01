// The collection page: a query box, a paginated table of entities, and bulk operations.

import { ApiError, parse, request, segment } from './api.js'
import {
  html,
  useEffect,
  useLayoutEffect,
  useMemo,
  useRef,
  useRequest,
  useState,
  useAction,
  Button,
  count,
  Dialog,
  ErrorMessage,
  Value,
} from './ui.js'
import { Entity, titleOf } from './entity.js'
import { Export, Import } from './jobs.js'
import { Map as EntityMap, coordinatesOf } from './map.js'
import { QueryBox } from './querybox.js'

const pageSize = 50
const maxOffset = 100_000
const hiddenProperties = new Set(['uuid', 'type', 'metadata', 'file-metadata'])

export function Collection({ path, collection, entity, query }) {
  const pageLink = `#${path}/data/${segment(collection)}`
  const collectionPath = path + '/' + segment(collection)
  const ql = query.ql ?? ''
  const [paging, setPaging] = useState({})
  // The cursors that lead to the current page, starting from the first page or, if last is set,
  // from the last page.
  // If the user has jumped to a page, skipped is the number of pages before it.
  const { cursors, last, skipped } =
    paging.ql === ql ? paging : { cursors: [], last: false, skipped: 0 }
  // Ignore clicks while a page is loading, because the next cursor is not yet known.
  const goToPage = (cursors, from = last, pages = skipped) =>
    found.busy || setPaging({ ql, cursors, last: from, skipped: pages })
  const isAggregate = /^select\b[^']*\b(count|sum|avg|min|max)\s*\(/i.test(ql)
  const hasLimit = /\blimit\s+\d+$/i.test(ql)
  const [plan, setPlan] = useState(false)
  const [live, setLive] = useState(false)
  const [dialog, setDialog] = useState()
  const [selected, setSelected] = useState(new Set())
  const found = useRequest(collectionPath, {
    ql,
    strict: true,
    limit: !isAggregate && !hasLimit && pageSize,
    offset: skipped > 0 && skipped * pageSize,
    cursor: cursors.at(-1),
    reversed: last && 'false',
    explain: plan,
  })
  // Count separately, so that a slow or rejected count does not delay the page.
  const counted = useRequest(
    !isAggregate && collectionPath,
    { ql, limit: 1, total: true },
    { quiet: true },
  )
  const total = isAggregate || counted.busy || counted.error ? undefined : counted.data?.total
  const reload = () => {
    counted.reload()
    return found.reload()
  }
  const indexes = useRequest(collectionPath + '/indexes', undefined, { quiet: true })
  useChanges(live && collectionPath, ql, reload)
  // The selection and any open dialog refer to the results of the previous query. Reset them before
  // the page is painted, because a later reset would discard a click that was made in between.
  useLayoutEffect(() => {
    setSelected(new Set())
    setDialog()
  }, [ql])
  const navigate = (ql, id) => {
    location.hash =
      pageLink + (id ? '/' + segment(id) : '') + (ql ? '?ql=' + encodeURIComponent(ql) : '')
  }
  const pageEntities = found.data?.entities
  const rows = useMemo(
    () => (last ? (pageEntities?.toReversed() ?? []) : (pageEntities ?? [])),
    [pageEntities],
  )
  const columns = useColumns(rows)
  const changed = () => {
    setSelected(new Set())
    reload()
    indexes.reload()
  }
  const run = (text) => {
    const names = indexes.data?.data ?? []
    const next = isQuery(text) ? text : searchFor(text, rows, names)
    next === ql ? reload() : navigate(next)
  }
  const sortBy = (column) => {
    const name = quoteName(column)
    const [, before, previousOrder] = /^(.*?)(?:\s*order by (.*))?$/is.exec(ql)
    navigate(
      `${before} order by ${name} ${previousOrder?.trim() === name + ' asc' ? 'desc' : 'asc'}`.trim(),
    )
  }
  const deleteSelected = async () => {
    await request('POST', path + '/_batch', {
      body: {
        operations: [...selected].map((id) => ({ method: 'DELETE', path: `/${collection}/${id}` })),
      },
    })
    changed()
  }
  const toggle = (id) =>
    setSelected((selected) => {
      const next = new Set(selected)
      next.delete(id) || next.add(id)
      return next
    })
  return html`<h1>${collection}
      <button class="primary" onClick=${() => setDialog('new')}>New</button>
      <button onClick=${() => setDialog('change')}>Edit ${ql ? 'all matching' : 'all'} …</button>
      <button onClick=${() => setDialog('import')}>Import</button>
      <button onClick=${() => setDialog('export')}>Download</button>
    </h1>
    <${Import} key=${collectionPath} path=${path} collection=${collection} open=${dialog === 'import'} changed=${changed} close=${() => setDialog()} />
    <${QueryBox} ql=${ql} names=${indexes.data?.data ?? []} run=${run}>
      <label><input type="checkbox" checked=${plan} onChange=${(e) => setPlan(e.target.checked)} /> Plan</label>
      <label title="Show changes as they happen"><input type="checkbox" checked=${live} onChange=${(e) => setLive(e.target.checked)} /> Live</label>
    <//>
    <${ErrorMessage} error=${found.error} retry=${found.reload} />
    ${plan && found.data?.plan && html`<${Plan} of=${found.data.plan} advice=${found.data.advice} />`}
    ${rows.some(coordinatesOf) && html`<details class="places"><summary>Map of this page</summary><${EntityMap} rows=${rows} open=${(e) => navigate(ql, e.uuid)} /></details>`}
    ${
      selected.size > 0 &&
      html`<p>${selected.size} selected
      <${Button} class="danger" confirm=${`Delete ${selected.size} entities?`} action=${deleteSelected}>Delete<//>
      <button class="plain" onClick=${() => setSelected(new Set())}>Clear selection</button></p>`
    }
    ${found.data?.rows && html`<${Rows} of=${found.data} />`}
    ${found.data && !found.data.rows && !rows.length && html`<p class="quiet">${cursors.length ? 'No more entities.' : ql ? 'No matching entities.' : 'No entities yet. Adding the first entity creates the collection.'}</p>`}
    ${
      rows.length > 0 &&
      html`<div class=${'scroll' + (found.busy ? ' busy' : '')}><table>
      <thead><tr><td></td>${columns.map((name) => html`<th><button class="plain" title="Sort by this column" onClick=${() => sortBy(name)}>${name}</button></th>`)}</tr></thead>
      <tbody>${rows.map((e) => html`<${Row} key=${e.uuid} e=${e} columns=${columns} pageLink=${pageLink} ql=${ql} selected=${selected.has(e.uuid)} toggle=${toggle} />`)}</tbody></table></div>`
    }
    ${total > 0 && html`<p class="quiet">${count(total)} ${total === 1 ? 'entity' : 'entities'}</p>`}
    ${!hasLimit && html`<${Pager} ...${{ cursors, last, skipped, total, goToPage }} cursor=${found.data?.cursor} ordered=${/\border by\b|\bsearch\(/i.test(ql)} />`}
    ${
      (entity || dialog === 'new') &&
      html`<${Entity} key=${entity ?? 'new'} path=${path} collection=${collection} id=${dialog === 'new' ? undefined : entity} example=${Object.assign({}, ...rows)}
      changed=${changed} close=${() => {
        setDialog()
        if (entity) navigate(ql)
      }} />`
    }
    ${
      dialog === 'change' &&
      html`<${BulkEdit} path=${path} collection=${collection} collectionPath=${collectionPath} ql=${ql} close=${() => {
        setDialog()
        changed()
      }} />`
    }
    ${dialog === 'export' && html`<${Export} path=${path} collection=${collection} ql=${ql} close=${() => setDialog()} />`}`
}

/** Reports whether the text in the query box uses the query language, rather than being words. */
const isQuery = (text) =>
  /^\*?$|[=<>()]|^(select|where|direct)\s|\b(order\s+by\s|contains\s*'|within\s+\d|is\s+(not\s+)?null|limit\s+\d+$)/i.test(
    text,
  )

const quoteName = (name) => (/^[a-z_][\w.-]*$/i.test(name) ? name : JSON.stringify(name))

/** Returns a query that searches for words in the properties that hold text in the given rows. */
function searchFor(words, rows, indexed) {
  const texts = columnsOf(rows).filter(
    (name) =>
      indexed.includes(name.toLowerCase()) && rows.some((row) => typeof row[name] === 'string'),
  )
  const names = (texts.length ? texts : indexed.length ? indexed : ['name']).slice(0, 8)
  return `search('${words.replace(/['\\]/g, '\\$&')}', ${names.map(quoteName).join(', ')})`
}

/** Displays the rows of an aggregate query. */
function Rows({ of: { rows, more } }) {
  const names = Object.keys(rows[0] ?? {})
  return html`<div class="scroll"><table>
    <thead><tr>${names.map((name) => html`<th>${name}</th>`)}</tr></thead>
    <tbody>${rows.map((row) => html`<tr>${names.map((name) => html`<td><${Value} name=${name} of=${row[name]} /></td>`)}</tr>`)}</tbody></table></div>
    <p class="quiet">${count(rows.length)} ${rows.length === 1 ? 'row' : 'rows'}${more && '; more rows were omitted'}</p>`
}

/** A table row for one entity. It is memoized so that unchanged entities are not rendered again. */
const Row = ({ e, columns, pageLink, ql, selected, toggle }) =>
  useMemo(() => {
    const link = `${pageLink}/${e.uuid}${ql && '?ql=' + encodeURIComponent(ql)}`
    return html`<tr class="link" onClick=${() => {
      location.hash = link
    }}>
    <td onClick=${(event) => event.stopPropagation()}><input type="checkbox" aria-label=${'Select ' + titleOf(e)} checked=${selected} onChange=${() => toggle(e.uuid)} /></td>
    ${columns.map((name, i) => html`<td>${i ? html`<${Value} name=${name} of=${e[name]} />` : html`<a href=${link}><${Value} name=${name} of=${e[name] ?? e.uuid} /></a>`}</td>`)}
  </tr>`
  }, [e.metadata.etag, columns, pageLink, ql, selected])

/**
 * Pagination controls. Paging can start at either end, so the last page is as cheap as the first. A
 * query with "order by" has no Last button; the user reverses the sort order instead.
 */
function Pager({ cursors, last, skipped, total, goToPage, cursor, ordered }) {
  const before = skipped + cursors.length
  if (!cursor && !before) return null
  const pages = Math.ceil(total / pageSize)
  const advance = () => goToPage([...cursors, cursor]),
    retreat = () =>
      cursors.length ? goToPage(cursors.slice(0, -1)) : goToPage([], false, skipped - 1),
    jump = ({ target }) => target.checkValidity() && goToPage([], false, target.value - 1)
  return html`<p class="pager">
    <button disabled=${!last && !before} onClick=${() => goToPage([], false, 0)}>First</button>
    <button disabled=${last ? !cursor : !before} onClick=${last ? advance : retreat}>Previous</button>
    <span>${!last ? `Page ${count(before + 1)}${pages ? ` of ${count(pages)}` : ''}` : cursors.length ? `Page ${count(cursors.length + 1)} from the end` : 'Last page'}</span>
    <button disabled=${last ? !cursors.length : !cursor} onClick=${last ? retreat : advance}>Next</button>
    ${!ordered && html`<button disabled=${last ? !cursors.length : !cursor} onClick=${() => goToPage([], true, 0)}>Last</button>`}
    ${pages > 1 && html`<input type="number" aria-label="Go to page" placeholder="Go to" required min="1" max=${Math.min(pages, maxOffset / pageSize + 1)} onChange=${jump} />`}
  </p>`
}

/**
 * Calls f when the query's results change, at most once per second. Does nothing if collectionPath
 * is empty. It does not use long polling, because each tab would then occupy one of the browser's
 * six HTTP/1.1 connections.
 */
function useChanges(collectionPath, ql, f) {
  const callback = useRef()
  callback.current = f
  useEffect(() => {
    if (!collectionPath) return
    const stop = new AbortController()
    const poll = (query) =>
      request('GET', collectionPath + '/_changes', {
        query: { ql, ...query },
        quiet: true,
        signal: stop.signal,
      })
    const follow = async () => {
      while (!stop.signal.aborted) {
        try {
          // Skip to the current position so that a burst of changes causes only one reload.
          const { position } = await poll({ since: 'now' })
          await callback.current()
          for (let result; !(result?.reset || result?.changes.length);) {
            if (!result?.more) await sleep(1000)
            result = await poll({ since: result?.position ?? position })
          }
        } catch (e) {
          // A client error means that the change feed does not support this query.
          if (stop.signal.aborted || (e.status >= 400 && e.status < 500 && e.status !== 429)) return
          await sleep(1000)
        }
      }
    }
    follow()
    return () => stop.abort()
  }, [collectionPath, ql])
}

const sleep = (milliseconds) => new Promise((done) => setTimeout(done, milliseconds))

/**
 * Returns the most common properties of the rows, with names first and the modification time last.
 * The array keeps its identity until the columns change.
 */
function useColumns(rows) {
  const names = useMemo(() => columnsOf(rows), [rows])
  return useMemo(() => names, [names.join('\0')])
}

function columnsOf(rows) {
  const seen = new Map()
  for (const row of rows)
    for (const name of Object.keys(row))
      if (!hiddenProperties.has(name)) seen.set(name, (seen.get(name) ?? 0) + 1)
  const last = (name) => name === 'created' || name === 'modified'
  const first = (name) => ['name', 'username', 'title', 'path'].includes(name)
  const names = [...seen.keys()]
    .filter((name) => !last(name))
    .sort((a, b) => Number(first(b)) - Number(first(a)) || seen.get(b) - seen.get(a))
    .slice(0, 8)
  return [...names, 'modified']
}

/** Displays a query plan as a tree. */
function Plan({ of: plan, advice }) {
  const tree = (
    part,
  ) => html`<li><b>${part.kind}</b> ${part.index && html`<code>${part.index}</code>`} estimated ${count(part.estimated)}, examined ${count(part.examined)}
    ${part.parts && html`<ul>${part.parts.map(tree)}</ul>`}</li>`
  return html`<div class="plan"><ul>${tree(plan)}</ul>${advice && html`<p>${advice}</p>`}</div>`
}

/** A dialog that updates or deletes all entities that match a query, in batches of 1,000. */
function BulkEdit({ path, collection, collectionPath, ql: fullQuery, close }) {
  // Drop the sort order, because an update could move entities within it during pagination.
  const ql = fullQuery.replace(/\s*\border by\s[^']*$/i, '')
  const [{ found, counting, failed }, setCount] = useState({ found: 0, counting: true })
  const matching = counting || failed ? '…' : count(found)
  const ready = found > 0
  const [patch, setPatch] = useState('{\n  \n}')
  const [done, setDone] = useState(0)
  const stopped = useRef(false)
  useEffect(() => {
    const countMatches = async () => {
      const { total } = await request('GET', collectionPath, {
        query: { ql, limit: 1, total: true, strict: true },
      })
      setCount({ found: total })
    }
    countMatches().catch((failed) => setCount(({ found }) => ({ found, failed })))
    return () => {
      stopped.current = true
    }
  }, [])
  const [run, busy, error] = useAction(async (method) => {
    const body = method === 'PUT' ? parse(patch) : undefined
    if (body && !Object.keys(body).length)
      throw new ApiError(0, '', 'Enter at least one property to set, such as {"price": 3}.')
    if (!confirm(`${method === 'PUT' ? 'Update' : 'Delete'} ${matching} entities?`)) return
    let cursor,
      total = 0
    do {
      let response
      try {
        response = await request(method, collectionPath, {
          query: { ql: ql || 'select *', limit: 1000, cursor, strict: true },
          body,
        })
      } catch (e) {
        if (e.status === 404 && total) break
        throw e
      }
      setDone((total += response.entities.length))
      cursor = response.cursor
      if (method === 'DELETE' && !response.entities.length) break
    } while (!stopped.current && cursor)
    if (!stopped.current) close()
  })
  return html`<${Dialog} title="Bulk edit" close=${close}>
    <p>${ql ? html`<code>${ql}</code> matches ` : 'Without a query, this affects the whole collection: '}<b>${matching}</b> entities.</p>
    <label class="field"><span>Properties to set (null removes a property)</span>
      <textarea class="json" rows="5" spellcheck=${false} value=${patch} onInput=${(e) => setPatch(e.target.value)} /></label>
    <${ErrorMessage} error=${error ?? failed} />
    <p><button class="primary" disabled=${busy || !ready} onClick=${() => run('PUT')}>Update all</button>
      <button class="danger" disabled=${busy || !ready} onClick=${() => run('DELETE')}>Delete all</button>
      ${busy && html`<button onClick=${close}>Stop</button>`}</p>
    ${done > 0 && html`<p role="status">${!counting && html`<progress aria-label="Progress" value=${done} max=${found} />`} ${count(done)} processed</p>`}
  <//>`
}
