// An input that selects an entity by name.

import { segment } from './api.js'
import { isText, isUUID, titleOf, useModel } from './datamodel.js'
import { searchCondition } from './dataquery.js'
import { html, scrollIntoView, useEffect, useRequest, useState, ErrorMessage } from './ui.js'
/** @import { StoredEntity } from './api.js' */
/** @import { State } from './ui.js' */

const maxOptions = 8

/**
 * A combo box for the entities of a collection. value is a UUID, or search text for which the user
 * has not selected an entity yet. set is called with either. id must be unique in the document.
 */
export function EntityPicker({ path, collection, value = '', set, id, ...input }) {
  const url = `${path}/${segment(collection)}`
  const [open, setOpen] = useState(false)
  const [active, setActive] = useState(0)
  /** @type {State<StoredEntity>} */
  const [picked, setPicked] = useState()
  const { options, busy, error } = useOptions(url, open, isUUID(value) ? '' : value.trim())
  const lookup = isUUID(value) && picked?.uuid !== value && `${url}/${value}`
  const stored = useRequest(lookup, undefined, { quiet: true })
  const current = [picked, stored.data?.entities[0]].find((entity) => entity?.uuid === value)
  const pick = (entity) => {
    setPicked(entity)
    set(entity.uuid)
    setOpen(false)
  }
  const onInput = (e) => {
    set(e.target.value || undefined)
    setActive(0)
    setOpen(!isUUID(e.target.value))
  }
  const onKeyDown = (e) => {
    const step = { ArrowDown: 1, ArrowUp: options.length - 1 }[e.key]
    if (step !== undefined) open ? setActive((active + step) % options.length || 0) : setOpen(true)
    else if (open && e.key === 'Enter') !busy && options[active] && pick(options[active])
    else if (open && e.key === 'Escape') setOpen(false)
    else return
    e.preventDefault()
  }
  const option = (entity, i) => html`<li key=${entity.uuid} id="${id}-${i}" role="option"
      aria-selected=${i === active} ref=${i === active ? scrollIntoView : undefined}
      onClick=${() => pick(entity)}>
    <span>${titleOf(entity)}</span>
    <small>${[entity.email, entity.username].find(isText) ?? entity.uuid.slice(-8)}</small>
  </li>`
  const expanded = open && options.length > 0
  return html`<div class="entity-picker">
    <input id=${id} role="combobox" autocomplete="off" placeholder="Search ${collection}"
      aria-expanded=${expanded} aria-controls="${id}-options"
      aria-activedescendant=${expanded ? `${id}-${active}` : undefined}
      value=${current ? titleOf(current) : value} onInput=${onInput} onKeyDown=${onKeyDown}
      onFocus=${(e) => e.target.select()} onClick=${() => setOpen(true)}
      onBlur=${() => setOpen(false)} ...${input} />
    <div hidden=${!open} onMouseDown=${(e) => e.preventDefault()}>
      <ul id="${id}-options" role="listbox" aria-label=${collection} aria-busy=${busy}
        hidden=${!expanded}>${expanded && options.map(option)}</ul>
      <${ErrorMessage} error=${error} />
      ${open && !expanded && !error && html`<small>${busy ? 'Searching …' : `No matches in ${collection}.`}</small>`}
      ${options.length === maxOptions && html`<small>Type to narrow the list.</small>`}
    </div>
    ${lookup && stored.error && html`<small class="warn">${stored.error.message}</small>`}
  </div>`
}

/** Searches the collection at url for the words, debounced, while enabled is true. */
function useOptions(url, enabled, words) {
  const model = useModel(enabled && url)
  /** @type {State<string>} */
  const [debounced, setDebounced] = useState(words)
  useEffect(() => {
    const timer = setTimeout(() => setDebounced(words), 200)
    return () => clearTimeout(timer)
  }, [words])
  const ready = !debounced || model.ready
  const query = { ql: debounced && searchCondition(debounced, model), limit: maxOptions }
  const { data, error } = useRequest(enabled && ready && url, query, { quiet: true })
  // The server echoes the parameters, which identifies the response to an earlier search.
  const isCurrent = data && (data.params?.ql?.[0] ?? '') === query.ql && words === debounced
  return { options: data?.entities ?? [], busy: !isCurrent && !error, error }
}
