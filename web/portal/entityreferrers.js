// Lists the entities that refer to an entity, through a reference or a user stamp.

import { managementPath, segment } from './api.js'
import { dataLink, titleOf } from './datamodel.js'
import { quoteName } from './dataquery.js'
import { linksOf } from './designrelations.js'
import { html, count, useRequest, useState, Badge, Loaded, Table, Time } from './ui.js'
/** @import { State } from './ui.js' */

const pageSize = 10

const deleteEffects = {
  restrict: 'They prevent the deletion of this entity.',
  cascade: 'Deleting this entity also deletes them.',
  clear: 'Deleting this entity clears their reference to it.',
}

/** Displays one list for each property that can refer to the entity. */
export function Referrers({ path, collection, uuid }) {
  const config = useRequest(managementPath(path) + '/config', undefined, { quiet: true })
  return html`<${Loaded} of=${config}>${({ data }) => {
    const lists = Object.entries(data.collections ?? {}).flatMap(([source, settings]) =>
      linksOf(settings)
        .filter(([, target]) => target === collection)
        .map(
          ([property]) => html`<${ReferrerList} ...${{ path, source, property, uuid }}
            reference=${settings.references?.[property]} />`,
        ),
    )
    return lists.length
      ? lists
      : html`<p class="quiet">No collection has a reference to ${collection}.</p>`
  }}<//>`
}

function ReferrerList({ path, source, property, reference, uuid }) {
  // The cursors of all pages up to the current one, except the first page.
  /** @type {State<string[]>} */
  const [cursors, setCursors] = useState([])
  const url = `${path}/${segment(source)}`
  const ql = `${quoteName(property)} = ${uuid}`
  const page = useRequest(url, { ql, limit: pageSize, cursor: cursors.at(-1) })
  const next = page.data?.cursor
  const isPaged = !!next || cursors.length > 0
  // Count separately, so that a slow or rejected count does not delay the page.
  const counted = useRequest(isPaged && url, { ql, limit: 1, total: true }, { quiet: true })
  const total = isPaged ? counted.data?.total : page.data?.entities.length
  const columns = [
    ['Entity', (e) => html`<a href=${dataLink(path, source, e.uuid)}>${titleOf(e)}</a>`],
    ['Created', (e) => html`<${Time} at=${e.created} />`, 'end'],
  ]
  return html`<section aria-label="${source}.${property}">
    <h3><a href=${dataLink(path, source, '', { ql })}>${source}.${property}</a>${' '}
      ${total > 0 && html`<${Badge}>${count(total)}<//>`}</h3>
    ${reference && total > 0 && html`<p class="quiet">${deleteEffects[reference.onDelete ?? 'restrict']}</p>`}
    <${Loaded} of=${page}>${({ entities }) => html`<${Table} rows=${entities} columns=${columns} empty="No entities." />`}<//>
    ${
      isPaged &&
      html`<p class="pager">
      <button disabled=${!cursors.length} onClick=${() => setCursors(cursors.slice(0, -1))}>Previous</button>
      Page ${cursors.length + 1}
      <button disabled=${!next || next === cursors.at(-1)} onClick=${() => setCursors([...cursors, next])}>Next</button>
    </p>`
    }
  </section>`
}
