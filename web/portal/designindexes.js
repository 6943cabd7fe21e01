// The designer's unique keys, indexes and thumbnail sizes, and the state of their builds.

import { collectionsOf, isBuiltIn, request, segment } from './api.js'
import {
  html,
  count,
  usePolling,
  useRequest,
  Badge,
  Button,
  Card,
  ErrorMessage,
  Icon,
} from './ui.js'
import { keyProperties, vectorProperty } from './datamodel.js'
import { isBuilding, isTransient } from './deployments.js'
import { Check, IconButton, Input, Problem, PropertyList, Select } from './designfields.js'
import { equal, patch, supportsModel, unlessEmpty } from './designmodel.js'

/** Edits the unique keys and indexes. names lists the properties to offer. */
export function Indexes({ collection, config, settings, stored, names, build, change, problem }) {
  const set = (changes) => change(patch(settings, changes))
  const bind = (key) => ({
    value: settings[key],
    change: (list) => set({ [key]: unlessEmpty(list) }),
  })
  const position = (key, entry) => stored[key]?.findIndex((other) => equal(other, entry)) ?? -1
  // The server reports one state for all keys, so it does not identify the key with duplicates.
  const isAmbiguous = build.status?.state === 'invalid' && stored.unique?.length > 1
  // The state of a pending or failed deployment does not concern the saved keys.
  const savedKeyState = !isAmbiguous && !build.status?.deployment && build.status?.state
  const keyState = (key) => (position('unique', key) < 0 ? 'unsaved' : savedKeyState)
  const indexState = (index) =>
    position('indexes', index) < 0 ? 'unsaved' : build.indexes?.[position('indexes', index)]?.state
  const uniqueByDefault = config.access !== 'owner'
  const selective = Array.isArray(settings.fields)
  return html`
    ${
      supportsModel(collection) &&
      html`<${KeyCard} title="Unique keys" noun="unique key" min=${1} canBeExact
      description="No two entities can have the same values in all properties of a key, such as team and name."
      names=${names} problem=${problem} stateOf=${keyState} ...${bind('unique')}>
      ${
        !isBuiltIn(collection) &&
        html`<${Check} label="The property “name” is unique in the whole collection" name="uniqueName"
        hint="Clients can then use a name instead of a UUID. You can turn this on only while the collection is empty."
        checked=${settings.uniqueName ?? uniqueByDefault}
        change=${(unique) => set({ uniqueName: unique === uniqueByDefault ? undefined : unique })} />`
      }
    <//>`
    }
    <${KeyCard} title="Composite indexes" noun="index" min=${2} sorted
      description="Speed up a query that filters and sorts. List the filtered properties first, and then the sort order."
      names=${[...names, 'created', 'modified']} problem=${problem} stateOf=${indexState} ...${bind('indexes')} />
    <${Card} title="Search" description="Speed up full-text search and search as you type in up to 8 properties.">
      <${PropertyList} label="search index" names=${names} max=${8} ...${bind('search')} />
      <${Problem} of=${problem} at="search" />
    <//>
    <${VectorCard} names=${names} problem=${problem} ...${bind('vectors')} />
    <${Card} title="Automatic indexes"
      description="Fewer indexes make writes cheaper, but queries treat a property without an index as missing.">
      <${Select} label="Indexed properties" name="fields"
        options=${{ all: 'All (recommended)', some: 'Only selected properties', none: 'None' }}
        value=${selective ? 'some' : (settings.fields ?? 'all')}
        change=${(mode) => set({ fields: { some: names, none: 'none' }[mode] })} />
      ${
        selective &&
        html`<${PropertyList} label="indexed properties" names=${names}
        value=${settings.fields} change=${(fields) => set({ fields })} />`
      }
      <${Select} label="Word index, which only “contains” uses" name="words"
        options=${{ all: 'All indexed properties', some: 'Only selected properties', none: 'None' }}
        value=${Array.isArray(settings.words) ? 'some' : (settings.words ?? 'all')}
        change=${(mode) => set({ words: { some: names, none: 'none' }[mode] })} />
      ${
        Array.isArray(settings.words) &&
        html`<${PropertyList} label="word index" names=${names} max=${64}
        value=${settings.words} change=${(words) => set({ words })} />`
      }
    <//>`
}

/** Edits the properties that have a vector index, and their dimensions. */
function VectorCard({ names, value = [], change, problem }) {
  const select = (properties) =>
    change(properties.map((name) => value.find((v) => vectorProperty(v) === name) ?? name))
  const input = (vector, i) => {
    const property = vectorProperty(vector)
    const set = (dimensions) =>
      change(value.with(i, dimensions === undefined ? property : { property, dimensions }))
    return html`<${Input} key=${property} kind="number" label="Dimensions of ${property}" name="dimensions"
      min="2" max="4096" step="1" hint="Writes and queries with another number are rejected."
      value=${vector.dimensions} change=${set} />`
  }
  return html`<${Card} title="Vectors" description="Speed up similarity search with “near” in up to 4 properties that hold embeddings.">
    <${PropertyList} label="vector index" names=${names} max=${4} value=${value.map(vectorProperty)} change=${select} />
    ${value.map(input)}
    <${Problem} of=${problem} at="vectors" />
  <//>`
}

const stateTones = { ready: 'good', building: 'warn', checking: 'warn', invalid: 'bad' }

/** Edits a list of keys or indexes, each with min to four properties. */
function KeyCard({
  title,
  description,
  noun,
  min,
  sorted,
  canBeExact,
  names,
  stateOf,
  value = [],
  change,
  problem,
  children,
}) {
  const row = (key, i) => {
    const properties = keyProperties(key)
    const set = (properties, exact) =>
      change(value.with(i, exact ? { properties, exact } : properties))
    const state = properties.length < min ? `needs ${min - properties.length} more` : stateOf(key)
    return html`<li>
      <${PropertyList} label="${noun} ${i + 1}" names=${names} max=${4} sorted=${sorted}
        value=${properties} change=${(next) => set(next, key.exact)} />
      ${canBeExact && html`<${Check} label="Case-sensitive" name="exact" checked=${key.exact} change=${(exact) => set(properties, exact)} />`}
      ${state && html`<${Badge} tone=${stateTones[state]}>${state}<//>`}
      <${IconButton} icon="trash-2" label="Remove ${noun} ${i + 1}" onClick=${() => change(value.toSpliced(i, 1))} />
    </li>`
  }
  return html`<${Card} title=${title} description=${description}
      actions=${html`<button onClick=${() => change([...value, []])}><${Icon} name="plus" />Add ${noun}</button>`}>
    <ul class="design-list">${value.map(row)}</ul>
    <${Problem} of=${problem} at=${noun} />
    ${children}
  <//>`
}

/** Edits the allowed thumbnail sizes. */
export function Thumbnails({ settings, change, problem }) {
  const describe = (size) => {
    const [, width, height, fit] = /^([1-9]\d*)x([1-9]\d*)(f?)$/.exec(size) ?? []
    return Math.max(Number(width), Number(height)) <= 2048
      ? html`<${Badge}>${fit ? 'Fit within' : 'Crop to'} ${width} × ${height}<//>`
      : html`<${Badge} tone="bad">Invalid size ${size}<//>`
  }
  return html`<${Card} title="Files and thumbnails"
    description="Every entity can have one file, which needs no property and follows the entity’s rules. List the sizes in which clients can request images.">
    <${Input} kind="list" label="Thumbnail sizes" name="thumbnails"
      hint="Separate sizes with commas. 100x100 crops the image, and 800x600f fits all of it. A side can have up to 2048 pixels."
      value=${settings.thumbnails} change=${(thumbnails) => change(patch(settings, { thumbnails }))} />
    <${Problem} of=${problem} at="thumbnails" />
    <div class="actions">${settings.thumbnails?.map(describe)}</div>
  <//>`
}

/** Returns the state of a collection's indexes and keys, and polls it while they are being built. */
export function useBuild(path, collection) {
  const url = `${path}/${segment(collection)}`
  const settings = useRequest(url + '/_settings', undefined, { quiet: true })
  const job = useRequest(url + '/_reindex', undefined, { quiet: true })
  const app = useRequest(path, undefined, { quiet: true })
  const { status, indexes } = settings.data?.data ?? {}
  const failed = job.data?.status === 'FAILED'
  const running =
    !failed &&
    (['STARTED', 'INPROGRESS'].includes(job.data?.status) ||
      (isBuilding(status) && !status.deployment) ||
      indexes?.some(isBuilding))
  const unsettled = isBuilding(status) || status?.state === 'checking'
  const error = settings.error ?? job.error
  const reload = () => Promise.all([settings.reload(), job.reload(), app.reload()])
  // A failed request hides the state of the build, so continue until the server responds again.
  usePolling(1000, () => (running || unsettled || isTransient(error)) && reload())
  return {
    status,
    indexes,
    running,
    failed,
    error,
    reload,
    done: job.data?.status === 'INPROGRESS' ? job.data.numberQueued : 0,
    total: collectionsOf(app.data).find(({ name }) => name === collection)?.count,
    restart: () => request('POST', url + '/_reindex').then(reload),
  }
}

/** Displays the progress and problems in a result of useBuild. dataLink is the data page's URL. */
export function BuildStatus({ build, dataLink }) {
  const { done, total, status } = build
  const measured = done > 0 && total > 0
  return html`<${ErrorMessage} error=${build.error} retry=${build.reload} />
    ${
      build.running &&
      html`<div class="notice build-progress" role="status">
      Building indexes${measured && `: ${count(Math.min(done, total))} of ${count(total)} entities`}. You can leave this page.
      <progress key=${measured} aria-label="Index build" ...${measured && { max: total, value: done }} />
    </div>`
    }
    ${
      build.failed &&
      html`<div class="problem" role="alert">
      The index build failed. <${Button} action=${build.restart}>Rebuild<//></div>`
    }
    ${
      status?.state === 'invalid' &&
      html`<div class="problem" role="alert">
      Stored entities violate a unique key or a reference. Change or delete them, starting with:
      <ul>${status.examples?.map((id) => html`<li><a href="${dataLink}/${id}">${id}</a></li>`)}</ul>
    </div>`
    }`
}

/** Reports the stored entities that violate the saved schema of the collection at url. */
export function SchemaViolations({ url, dataLink }) {
  const { data, error, reload } = useRequest(url + '/_settings', { unfit: true })
  if (!data?.unfit?.count) return html`<${ErrorMessage} error=${error} retry=${reload} />`
  const { compared, count: invalid, first } = data.unfit
  return html`<details class="notice">
    <summary>Invalid entities: ${count(invalid)} of ${count(compared)} checked</summary>
    <p>They remain readable, but their next update must make them valid.</p>
    <ul>${first.map(({ uuid, reason }) => html`<li><a href="${dataLink}/${uuid}">${reason}</a></li>`)}</ul>
  </details>`
}
