// The table of entities, its cells and its column menu.

import { request, segment } from './api.js'
import {
  dataLink,
  editableProperties,
  isDate,
  isUUID,
  own,
  titleNames,
  titleOf,
  vectorProperty,
} from './datamodel.js'
import { sortDirection, toggleSort } from './dataquery.js'
import { dataURL } from './files.js'
import { html, size, useEffect, useMemo, useRef, useState, Badge, Icon, Value } from './ui.js'
/** @import { Ref, State } from './ui.js' */

const defaultColumnCount = 8
const maxColumnCount = 200

/** Returns the "expand" parameter that loads the targets of a collection's references. */
export const expansionOf = ({ fields }) =>
  [...fields.values()]
    .filter(({ name, target, list }) => target && !list && /^[\p{L}\d_-]+$/u.test(name))
    .slice(0, 16)
    .map(({ name }) => name)
    .join()

/**
 * Returns {all, visible, set, reset} for the columns of the collection at url. The browser stores
 * the user's choices. Columns keep their order when the rows change.
 */
export function useColumns(url, { fields }, rows, isProjection) {
  const key = 'trellis-columns:' + url
  /** @type {State<Record<string, boolean> | null>} */
  const [choices, setChoices] = useState(() => {
    try {
      return JSON.parse(localStorage.getItem(key))
    } catch {}
  })
  const store = (choices) => {
    setChoices(choices)
    localStorage.setItem(key, JSON.stringify(choices))
  }
  /** @type {Set<string>} */
  const seen = useRef(new Set()).current
  const present = useMemo(
    () => [...new Set(rows.flatMap((row) => Object.keys(editableProperties(row))))],
    [rows],
  )
  for (const name of present) if (seen.size < maxColumnCount && !isProjection) seen.add(name)
  const declared = [...fields.keys()].filter((name) => fields.get(name).inSchema)
  const rank = (name) => {
    const { sequence, target, type } = fields.get(name) ?? {}
    if (titleNames.includes(name)) return 0
    return sequence ? 1 : type === 'object' || (!seen.has(name) && !target) ? 3 : 2
  }
  const names = [...new Set([...declared, ...seen])].sort((a, b) => rank(a) - rank(b))
  const isDefault = (name) =>
    name === 'modified' ||
    fields.get(name)?.target ||
    names.slice(0, defaultColumnCount).includes(name)
  const all = [...names, 'uuid', 'created', 'modified']
  let visible = isProjection
    ? [...new Set(rows.flatMap(Object.keys))].filter((name) => !/^(uuid|type|metadata)$/.test(name))
    : all.filter((name) => own(choices, name) ?? isDefault(name))
  // The first column links to the row's entity, so it cannot be a reference.
  const first = visible.find((name) => !fields.get(name)?.target) ?? 'uuid'
  visible = [...new Set([first, ...visible])]
  return {
    all,
    visible: useMemo(() => visible, [visible.join('\0')]),
    set: (name, isVisible) => store({ ...choices, [name]: isVisible }),
    reset: () => store({}),
  }
}

/** A menu that shows and hides the columns returned by useColumns. */
export function ColumnMenu({ columns: { all, visible, set, reset } }) {
  /** @type {Ref<HTMLDetailsElement & {firstChild: HTMLElement}>} */
  const menu = useRef()
  useEffect(() => {
    const dismiss = (e) => menu.current.contains(e.target) || (menu.current.open = false)
    addEventListener('pointerdown', dismiss)
    return () => removeEventListener('pointerdown', dismiss)
  }, [])
  const onKeyDown = (e) => {
    if (e.key !== 'Escape') return
    menu.current.open = false
    menu.current.firstChild.focus()
  }
  return html`<details class="column-menu" ref=${menu} onKeyDown=${onKeyDown}>
    <summary class="button"><${Icon} name="columns-3" />Columns</summary>
    <div>
      ${all.map(
        (name) => html`<label key=${name}><input type="checkbox" checked=${visible.includes(name)}
          onChange=${(e) => set(name, e.target.checked)} />${name}</label>`,
      )}
      <button type="button" class="plain" onClick=${reset}>Reset columns</button>
    </div>
  </details>`
}

/**
 * A page of entities. view is {path, collection, model, query}, selected is a set of UUIDs, and
 * select is its state setter.
 */
export function EntityTable({ view, rows, columns, busy, selected, select }) {
  const { path, collection, query } = view
  const header = (name) => {
    const direction = sortDirection(query.ql, name)
    const sort = () => {
      location.hash = dataLink(path, collection, '', { ...query, ql: toggleSort(query.ql, name) })
    }
    return html`<th key=${name} aria-sort=${direction}>
      <button class="plain" title="Sort by this column" onClick=${sort}>${name}
        ${direction && html`<${Icon} name=${direction === 'ascending' ? 'arrow-up' : 'arrow-down'} />`}
      </button>
    </th>`
  }
  const allSelected = rows.every(({ uuid }) => selected.has(uuid))
  return html`<div class="scroll data-table ${busy ? 'busy' : ''}"><table>
    <thead><tr>
      <td><input type="checkbox" aria-label="Select all on this page" checked=${allSelected}
        onChange=${() => select(new Set(allSelected ? [] : rows.map(({ uuid }) => uuid)))} /></td>
      ${columns.map(header)}
    </tr></thead>
    <tbody>${rows.map(
      (entity) => html`<${Row} key=${entity.uuid} ...${{ view, entity, columns, select }}
        selected=${selected.has(entity.uuid)} />`,
    )}</tbody>
  </table></div>`
}

/** A table row. It is rendered again only if the entity or one of its targets has changed. */
function Row({ view, entity, columns, selected, select }) {
  const versions = [entity, ...Object.values(entity.metadata?.expand ?? {})]
    .map((e) => e?.metadata?.etag)
    .join()
  return useMemo(() => {
    const link = dataLink(view.path, view.collection, entity.uuid, view.query)
    const open = (e) => e.target.closest('a, td:first-child') || (location.hash = link)
    const toggle = () =>
      select((previous) => {
        const next = new Set(previous)
        next.delete(entity.uuid) || next.add(entity.uuid)
        return next
      })
    const cell = (name) => html`<${Cell} ...${{ view, entity, name }} />`
    const [first, ...others] = columns
    const file = entity['file-metadata']
    return html`<tr class="link" onClick=${open}>
      <td><input type="checkbox" aria-label=${'Select ' + titleOf(entity)} checked=${selected}
        onChange=${toggle} /></td>
      <td>
        ${file?.etag && html`<${Thumbnail} key=${file.etag} view=${view} entity=${entity} />`}
        <a href=${link}>${cell(Object.hasOwn(entity, first) ? first : 'uuid')}</a>
      </td>
      ${others.map((name) => html`<td>${cell(name)}</td>`)}
    </tr>`
  }, [versions, Object.keys(entity).length, view, columns, selected])
}

const dayFormat = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeZone: 'UTC' })
const timeFormat = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'short' })

/** Reports whether the name and magnitude of a property indicate a Unix time in milliseconds. */
const isUnixTime = (name, value) =>
  typeof value === 'number' &&
  value > 1e11 &&
  value < 1e13 &&
  /(ed|At|_at|[dD]ate|[dD]ue|[tT]ime|[tT]imestamp)$/.test(name)

const isVector = (model, name, value) =>
  model.settings.vectors?.some(
    (vector) => vectorProperty(vector).toLowerCase() === name.toLowerCase(),
  ) &&
  typeof value === 'string' &&
  /^[\w-]{3,}$/.test(value)

/** Displays one property of an entity. */
function Cell({ view: { path, model }, entity, name }) {
  const value = own(entity, name)
  const field = model.fields.get(name)
  if (isUUID(value)) {
    const target = own(entity.metadata?.expand, name)
    const id = html`<code title=${value}>…${value.slice(-8)}</code>`
    if (!field?.target) return name === 'uuid' ? html`<code>${value}</code>` : id
    if (target === null) return html`<span class="quiet">${id} not found</span>`
    return html`<a href=${dataLink(path, field.target, value)}>${target ? titleOf(target) : id}</a>`
  }
  if (isVector(model, name, value))
    return html`<span class="quiet">vector (${Math.floor((value.length * 3) / 4)} dimensions)</span>`
  const choice = field?.schema.enum?.indexOf(value)
  if (choice >= 0) return html`<span class="badge choice-${choice % 5}">${String(value)}</span>`
  if (isDate(value) || isUnixTime(name, value)) {
    const date = new Date(value)
    const text = (value.length === 10 ? dayFormat : timeFormat).format(date)
    return html`<time datetime=${date.toISOString()} title=${value}>${text}</time>`
  }
  if (typeof value === 'boolean')
    return html`<span class=${value ? 'good' : 'quiet'}>${String(value)}</span>`
  if (Array.isArray(value) && value.length && value.every((item) => typeof item === 'string'))
    return [
      value.slice(0, 3).map((item) => html`<${Badge}><${Value} of=${item} /><//>`),
      value.length > 3 && html`<small> +${value.length - 3}</small>`,
    ]
  return html`<${Value} name=${name} of=${value} />`
}

// Images load through two queues, so that they cannot occupy all of the browser's connections.
const imageQueues = [Promise.resolve(), Promise.resolve()]
const maxOriginalBytes = 512 << 10
const area = (size) => size.match(/\d+/g).reduce((width, height) => width * height)

/** Displays the smallest thumbnail of an entity's file, or else a small original or an icon. */
function Thumbnail({ view: { path, collection, model }, entity }) {
  const { 'content-type': type, 'content-length': bytes, filename } = entity['file-metadata']
  /** @type {State<string>} */
  const [source, setSource] = useState()
  const isImage = /^image\/(jpeg|png|webp|gif)$/.test(type)
  const thumb = model.settings.thumbnails?.toSorted((a, b) => area(a) - area(b))[0]
  useEffect(() => {
    if (!isImage || (!thumb && bytes > maxOriginalBytes)) return
    const abort = new AbortController()
    const url = `${path}/${segment(collection)}/${entity.uuid}/_file`
    const options = { as: 'blob', query: { thumb }, quiet: true, signal: abort.signal }
    const load = () =>
      request('GET', url, options)
        .then(dataURL)
        .then(setSource, () => {})
    imageQueues.push(imageQueues.shift().then(load))
    return () => abort.abort()
  }, [thumb])
  return html`<span class="thumbnail" title="${filename ?? type}, ${size(bytes)}">${
    source
      ? html`<img src=${source} alt="" onError=${() => setSource()} />`
      : html`<${Icon} name=${isImage ? 'image' : 'paperclip'} />`
  }</span>`
}
