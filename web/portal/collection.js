// The collection page: a search box, a paginated table of entities, and bulk operations.

import { Advice } from './advice.js'
import { ApiError, parse, request, segment } from './api.js'
import { dataLink, hasCredentials, isUUID, useModel } from './datamodel.js'
import { firstPage, pageSize, sleep, useTotal, Pager } from './datapager.js'
import { analyze, isQuery, searchCondition, searchedNames } from './dataquery.js'
import { CollectionSnippets } from './datasnippets.js'
import { expansionOf, useColumns, ColumnMenu, EntityTable } from './datatable.js'
import { Entity } from './entity.js'
import { Import } from './import/dialog.js'
import { Export } from './jobs.js'
import { Map as EntityMap, coordinatesOf } from './map.js'
import { QueryBox } from './querybox.js'
import {
  count,
  html,
  useAction,
  useEffect,
  useLayoutEffect,
  useMemo,
  useRef,
  useState,
  Button,
  Card,
  Dialog,
  Empty,
  ErrorMessage,
  Icon,
  PageHeader,
  Value,
} from './ui.js'
/** @import { StoredEntity, ResponseBody } from './api.js' */
/** @import { Position } from './datapager.js' */
/** @import { Ref, State } from './ui.js' */

/**
 * One loaded page of a query. key identifies the request that loaded it.
 * @typedef {object} Page
 * @property {StoredEntity[]} rows
 * @property {string} [key]
 * @property {ResponseBody} [data]
 * @property {boolean} [isProjection]
 * @property {number} [number]
 * @property {ApiError} [error]
 */

/**
 * The page of a collection, with a drawer for the entity if one is given. The URL has either a query
 * in "ql", or words in "search" and their optional sort order in "ql".
 */
export function Collection({ path, collection, entity, query: { search = '', ql: typed = '' } }) {
  const url = `${path}/${segment(collection)}`
  const model = useModel(url)
  const view = useMemo(
    () => ({ path, collection, model, query: { search, ql: typed } }),
    [url, model, search, typed],
  )
  const ready = search ? model.ready : model.hasSettings
  const ql = search ? `${searchCondition(search, model)} ${typed}`.trim() : typed
  const { filter, limit, isAggregate, isProjection, isNewestFirst } = analyze(ql)
  const [explain, setExplain] = useState(false)
  const [live, setLive] = useState(false)
  /** @type {State<string>} */
  const [dialog, setDialog] = useState()
  /** @type {State<Set<string>>} */
  const [selected, select] = useState(new Set())
  const page = usePage(ready && url, ql, { explain, expand: !isAggregate && expansionOf(model) })
  const { data, rows, position } = page
  // The server cannot count events, which the total and the snippets require.
  const isEvents =
    collection === (model.settings.builtIn ? '_events' : 'events') &&
    model.settings.builtIn !== false
  const isCountable = !isAggregate && !isEvents
  // Count separately, so that a slow or rejected count does not delay the page.
  const counted = useTotal(ready && isCountable && url, filter)
  const columns = useColumns(url, model, rows, page.isProjection)
  const reload = () => {
    counted.refresh()
    return page.reload()
  }
  useChanges(live && ready && url, isAggregate ? '' : filter, reload)
  // The selection and any open dialog refer to the previous results. Reset them before the page is
  // painted, because a later reset would discard a click that was made in between.
  useLayoutEffect(() => {
    select(new Set())
    setDialog()
  }, [search, typed, position])
  const navigate = (id, query) => (location.hash = dataLink(path, collection, id, query))
  const changed = () => {
    select(new Set())
    reload()
    model.reload()
  }
  const run = (text) => {
    if (text === (search || typed)) reload()
    else navigate('', isQuery(text) ? { ql: text } : { search: text })
  }
  const close = () => {
    setDialog()
    if (dialog === 'change') changed()
    if (entity) navigate('', view.query)
  }
  const opener = (name, icon, title, className) =>
    html`<button class=${className} onClick=${() => setDialog(name)}><${Icon} name=${icon} />${title}</button>`
  // Every full page has a cursor, even the last one.
  const isLast =
    !position.fromEnd && rows.length === pageSize && position.page * pageSize === counted.total
  const common = { path, collection, close }
  return html`<${PageHeader} title=${collection}>
      <a class="button" href="#${path}/design/${segment(collection)}"><${Icon} name="settings-2" />Design</a>
      ${!isEvents && opener('code', 'code', 'Code')}
      ${opener('import', 'upload', 'Import')}
      ${opener('export', 'download', 'Download')}
      ${opener('new', 'plus', 'New', 'primary')}
    <//>
    <${Import} key=${url} ...${common} settings=${model.settings} open=${dialog === 'import'} changed=${changed} />
    <${QueryBox} ql=${search || typed} names=${model.indexed} run=${run} />
    <div class="data-tools">
      <div>${
        selected.size
          ? html`<${Selection} ...${{ path, collection, selected, select, changed }} />`
          : isCountable &&
            !page.error &&
            html`<${Total} ...${counted} search=${search} model=${model} />`
      }</div>
      <label title="Show changes as they happen"><input type="checkbox" checked=${live}
        onChange=${(e) => setLive(e.target.checked)} /> Live</label>
      <label title="Show how the query is executed"><input type="checkbox" checked=${explain}
        onChange=${(e) => setExplain(e.target.checked)} /> Plan</label>
      <button class="plain" aria-label="Refresh" title="Refresh" onClick=${changed}>
        <${Icon} name="refresh-cw" />
      </button>
      ${!isAggregate && opener('change', 'pencil', filter ? 'Edit all matching …' : 'Edit all …', 'plain')}
      ${!isProjection && html`<${ColumnMenu} columns=${columns} />`}
    </div>
    <${ErrorMessage} error=${page.error ?? model.error} retry=${changed} />
    ${explain && data?.plan && html`<${Plan} of=${data.plan} path=${path} collection=${collection} added=${reload} />`}
    ${
      rows.some(coordinatesOf) &&
      html`<details class="places"><summary>Map of this page</summary>
        <${EntityMap} rows=${rows} open=${(e) => navigate(e.uuid, view.query)} />
      </details>`
    }
    ${page.busy && !rows.length && html`<p class="quiet">Loading …</p>`}
    ${data?.rows && html`<${Rows} of=${data} />`}
    ${!page.busy && data && !data.rows && !rows.length && html`<${NoRows} page=${position.page} filter=${filter} />`}
    ${
      rows.length > 0 &&
      html`<${EntityTable} key=${page.number} columns=${columns.visible} busy=${page.busy}
        ...${{ view, rows, selected, select }} />`
    }
    ${
      !limit &&
      !isAggregate &&
      html`<${Pager} position=${position} total=${counted.total} reversible=${isNewestFirst}
        cursor=${!page.busy && !isLast && data?.cursor} busy=${page.busy} go=${page.go} />`
    }
    ${
      model.ready &&
      (entity || dialog === 'new') &&
      html`<${Entity} key=${entity ?? 'new'} ...${common} id=${entity} model=${model} changed=${changed} />`
    }
    ${model.ready && dialog === 'code' && html`<${CollectionSnippets} ...${common} model=${model} />`}
    ${ready && dialog === 'change' && html`<${limit ? LimitedBulkEdit : BulkEdit} collectionPath=${url} ql=${filter} close=${close} />`}
    ${ready && dialog === 'export' && html`<${Export} ...${common} ql=${ql} />`}`
}

/**
 * Loads one page of a query. go moves to another position, and busy is true while the rows still
 * belong to the previous page or query. The promise returned by reload resolves on completion.
 */
function usePage(url, ql, parameters) {
  /** @type {State<{ql?: string, position?: Position}>} */
  const [paging, setPaging] = useState({})
  useLayoutEffect(() => setPaging({}), [ql])
  const position = paging.ql === ql ? paging.position : firstPage
  const { isAggregate, isProjection, limit } = analyze(ql)
  const query = {
    ql,
    strict: true,
    limit: !isAggregate && !limit && (position.limit ?? pageSize),
    offset: position.offset || undefined,
    cursor: position.cursor,
    reversed: position.fromEnd && 'false',
    ...parameters,
  }
  const key = JSON.stringify([url, query])
  /** @type {State<Page>} */
  const [result, setResult] = useState({ rows: [] })
  /** @type {Ref<AbortController>} */
  const inFlight = useRef()
  /** @type {Ref<() => Promise<void>>} */
  const load = useRef()
  load.current = async () => {
    if (!url) return
    inFlight.current?.abort()
    const { signal } = (inFlight.current = new AbortController())
    try {
      const data = await request('GET', url, { query, signal })
      const rows = data.entities ?? []
      if (position.fromEnd) rows.reverse()
      setResult({ key, data, rows, isProjection, number: position.page })
    } catch (error) {
      if (!signal.aborted) setResult({ key, error, rows: [] })
    }
  }
  useLayoutEffect(() => {
    load.current()
    return () => inFlight.current?.abort()
  }, [key])
  return {
    ...result,
    position,
    busy: result.key !== key,
    reload: () => load.current(),
    go: (position) => setPaging({ ql, position }),
  }
}

const countEntities = (n) => `${count(n)} ${n === 1 ? 'entity' : 'entities'}`

/** Displays the number of matches and, for a search, the searched properties. */
function Total({ total, error, search, model }) {
  if (error) return html`<small>Cannot count the matches: ${error.message}</small>`
  if (total === undefined) return html`<small>Counting …</small>`
  return html`<b>${countEntities(total)}</b>
    ${search && !isUUID(search) && html`<small> · searched ${searchedNames(model).join(', ')}</small>`}`
}

/** The actions for the selected rows. */
function Selection({ path, collection, selected, select, changed }) {
  const remove = async () => {
    const operations = [...selected].map((id) => ({
      method: 'DELETE',
      path: `/${collection}/${id}`,
    }))
    await request('POST', path + '/_batch', { body: { operations } })
    changed()
  }
  return html`<b>${selected.size} selected </b>
    <button class="plain" onClick=${() => select(new Set())}>Clear selection</button>
    <${Button} class="danger" confirm="Delete ${countEntities(selected.size)}?" action=${remove}>Delete<//>`
}

/** Explains why a page has no rows. */
function NoRows({ page, filter }) {
  const [icon, title, text] =
    page > 1
      ? ['table-2', 'End of the results', 'No more entities.']
      : filter
        ? ['search', 'Nothing found', 'No matching entities.']
        : [
            'table-2',
            'Add your first entity',
            'No entities yet. Select New, Import or Code to add some.',
          ]
  return html`<${Card}><${Empty} icon=${icon} title=${title}><p>${text}</p><//><//>`
}

/** Displays the rows of an aggregate query. */
function Rows({ of: { rows, more } }) {
  const names = Object.keys(rows[0] ?? {})
  return html`<div class="scroll"><table>
    <thead><tr>${names.map((name) => html`<th>${name}</th>`)}</tr></thead>
    <tbody>${rows.map((row) => html`<tr>${names.map((name) => html`<td><${Value} name=${name} of=${row[name]} /></td>`)}</tr>`)}</tbody></table></div>
    <p class="quiet">${count(rows.length)} ${rows.length === 1 ? 'row' : 'rows'}${more && '; more rows were omitted'}</p>`
}

/**
 * Calls f when the query's results change, at most once per second. Does nothing if collectionPath
 * is empty. It does not use long polling, because each tab would then occupy one of the browser's
 * six HTTP/1.1 connections.
 */
function useChanges(collectionPath, ql, f) {
  /** @type {Ref<() => unknown>} */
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
          // A client error means that the change feed does not support this query, so poll instead.
          const isUnsupported = e.status >= 400 && e.status < 500 && e.status !== 429
          await sleep(isUnsupported ? 5000 : 1000)
          if (isUnsupported && !stop.signal.aborted && !document.hidden) await callback.current()
        }
      }
    }
    follow()
    return () => stop.abort()
  }, [collectionPath, ql])
}

/** Displays a query plan as a tree. */
function Plan({ of: plan, ...target }) {
  const tree = (
    part,
  ) => html`<li><b>${part.kind}</b> ${part.index && html`<code>${part.index}</code>`} estimated ${count(part.estimated)}, examined ${count(part.examined)}
    ${part.parts && html`<ul>${part.parts.map(tree)}</ul>`}</li>`
  return html`<div class="plan"><ul>${tree(plan)}</ul>
    ${plan.advice && html`<${Advice} of=${plan.advice} label="Advice: " ...${target} />`}
    ${plan.userAdvice && html`<${Advice} of=${plan.userAdvice} label="Under the read rule: " ...${target} />`}
  </div>`
}

/** Explains why a query with a limit clause cannot be edited in bulk. */
function LimitedBulkEdit({ close }) {
  return html`<${Dialog} title="Bulk edit" close=${close}>
    <p>A bulk edit changes every match, so the query must not have a <code>limit</code>.</p>
    <p>Remove the limit, or use a narrower condition. To delete only some entities, select their rows in the table.</p>
  <//>`
}

/**
 * A dialog that updates or deletes all entities that match a query, in batches of 1,000. The query
 * must have no sort order, because an update could move entities within it during pagination.
 */
function BulkEdit({ collectionPath, ql, close }) {
  /** @type {State<{found: number, counting?: boolean, failed?: Error}>} */
  const [{ found, counting, failed }, setCount] = useState({ found: 0, counting: true })
  const matching = counting || failed ? '…' : count(found)
  const ready = found > 0
  const [patch, setPatch] = useState('{\n  \n}')
  const [done, setDone] = useState(0)
  const stopped = useRef(false)
  // Unlike useEffect, this cleans up as soon as the dialog is removed.
  useLayoutEffect(() => {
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
      response,
      firstSkipped,
      skipped = 0,
      total = 0
    do {
      try {
        response = await request(method, collectionPath, {
          query: { ql: ql || 'select *', limit: 1000, cursor, strict: true },
          body,
          secret: hasCredentials(body),
        })
      } catch (e) {
        if (e.status === 404 && total) break
        setDone(total + (e.entities?.length ?? 0))
        throw e
      }
      setDone((total += response.entities.length))
      skipped += response.errors?.length ?? 0
      firstSkipped ??= response.errors?.[0]
      cursor = response.cursor ?? cursor
    } while (!stopped.current && response.more)
    if (skipped) {
      const example = `${firstSkipped.uuid}: ${firstSkipped.error_description}`
      throw new ApiError(0, '', `Skipped ${count(skipped)} of the entities, such as ${example}`)
    }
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
