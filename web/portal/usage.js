// The page for an application's storage usage and quotas.

import { managementPath, isSuperuser, request, segment } from './api.js'
import {
  count,
  html,
  size,
  useRequest,
  Card,
  Field,
  Form,
  Loaded,
  PageHeader,
  Stat,
  Table,
} from './ui.js'
import { useResource } from './manage.js'

const mebibyte = 1 << 20

export function Usage({ path }) {
  const url = managementPath(path) + '/quota'
  const loaded = useResource(url)
  const content = ({ data }) => html`
    ${data.counting && html`<p class="notice">Existing data is still being counted. Quotas are not enforced yet.</p>`}
    <div class="stats">
      <${Stat} label="Storage used">${size(data.used)}<//>
      <${Stat} label="Data">${size(data.used - data.usedByFiles)}<//>
      <${Stat} label="Files">${size(data.usedByFiles)}<//>
      <${Stat} label="Quota">${data.bytes ? size(data.bytes) : 'Unlimited'}<//>
    </div>
    <${Quotas} url=${url} ...${data} />
    <${Collections} path=${path} />`
  return html`<${PageHeader} title="Usage and quotas"
      description="The size of the application's data, without indexes and replicas." />
    <${Loaded} of=${loaded}>${content}<//>`
}

function Quotas({ url, used, bytes, userBytes }) {
  const apply = async (values) => {
    // Omit an unchanged quota, because another administrator may have changed it in the meantime.
    const quotas = Object.entries(values)
      .map(([name, value]) => [name, Math.ceil(value * mebibyte)])
      .filter(([name, value]) => value !== ({ bytes, userBytes }[name] ?? 0))
    if (quotas.length) await request('PUT', url, { body: Object.fromEntries(quotas) })
  }
  const input = { type: 'number', min: 0, step: 'any', placeholder: 'Unlimited' }
  return html`<${Card} title="Quotas"
    description="Writes that would exceed a quota are rejected. Reads and deletes keep working.">
    ${
      bytes > 0 &&
      html`<label class="quota-meter">${Math.floor((100 * used) / bytes)}% of ${size(bytes)} used
        <meter max="1" low="0.75" high="0.9" optimum="0" value=${used / bytes} />
      </label>`
    }
    <${Form} action=${apply}>
      <${Field} ...${input} key="bytes ${bytes}" label="Application quota in MiB" name="bytes" disabled=${!isSuperuser()}
        defaultValue=${bytes / mebibyte || ''} hint="Only the superuser can change this quota." />
      <${Field} ...${input} key="userBytes ${userBytes}" label="Quota per user in MiB" name="userBytes"
        defaultValue=${userBytes / mebibyte || ''}
        hint="Counts the entities and files that a user creates while this quota is set." />
    <//>
  <//>`
}

function Collections({ path }) {
  const columns = [
    ['Collection', ({ name }) => html`<a href="#${path}/data/${segment(name)}">${name}</a>`],
    ['Entities', (collection) => count(collection.count), 'end'],
  ]
  const list = ({ entities: [{ metadata }] }) => {
    const rows = Object.values(metadata.collections).filter((collection) => collection.count > 0)
    return html`<${Table} rows=${rows.sort((a, b) => b.count - a.count)} columns=${columns} />`
  }
  return html`<${Card} title="Entities by collection">
    <${Loaded} of=${useRequest(path)}>${list}<//>
  <//>`
}
