// The page for an application's static site: its releases and host names.

import { managementPath, isSuperuser, request, segment } from './api.js'
import {
  count,
  html,
  size,
  useState,
  Badge,
  Button,
  Card,
  Field,
  Form,
  Icon,
  Loaded,
  PageHeader,
  Table,
  Time,
} from './ui.js'
import { useResource, DeleteButton, DeployCommand } from './manage.js'
/** @import { State } from './ui.js' */

export function Site({ path, org, app }) {
  const url = managementPath(path) + '/site'
  const loaded = useResource(url)
  /** @type {State<string[]>} */
  const [warnings, setWarnings] = useState([])
  const upload = async ({ archive }, form) => {
    setWarnings([])
    const { data } = await request('PUT', url, { body: archive })
    setWarnings(data.warnings ?? [])
    form.reset()
  }
  const content = ({ data }) => html`<${Releases} url=${url} ...${data} />
    <${Hosts} application="${org}/${app}" ...${data} />
    <${Card} title="Deploy a release" description="Every file in a release is public.">
      <${DeployCommand} args="./dist --site" path=${path} org=${org} app=${app} />
      <${Form} action=${upload} button="Deploy">
        <${Field} label="Or upload an archive" name="archive" type="file" accept=".tar,.gz,.tgz"
          required hint="A .tar or .tar.gz file with index.html at the top level." />
      <//>
      <div role="status">${warnings.map((text) => html`<p>Warning: ${text}</p>`)}</div>
    <//>`
  return html`<${PageHeader} title="Site" description="Serve your front end from Trellis." />
    <${Loaded} of=${loaded}>${content}<//>`
}

function Releases({ url, releases, active }) {
  const status = ({ number }) =>
    number === active
      ? html`<${Badge} tone="good">Active<//>`
      : html`<${Button} key=${number} class="plain row-title" confirm="Serve release ${number} now?"
          action=${() => request('POST', url + '/rollback', { query: { release: number } })}>
          ${number < active ? 'Roll back' : 'Activate'}
        <//>`
  const columns = [
    ['Release', (release) => release.number],
    ['Status', status],
    ['Deployed', (release) => html`<${Time} at=${release.deployed} />`],
    ['Files', (release) => count(release.files), 'end'],
    ['Size', (release) => size(release.size), 'end'],
  ]
  const remove = html`<${Button} class="danger" action=${() => request('DELETE', url)}
    confirm="Take the site offline and delete all of its releases?">Undeploy<//>`
  return html`<${Card} title="Releases" description="A site keeps five releases."
    actions=${releases.length > 0 && remove}>
    <${Table} rows=${releases} columns=${columns} empty="No releases yet." />
  <//>`
}

function Hosts({ application, hosts, baseUrl }) {
  const { protocol, port } = new URL(baseUrl ?? location.href)
  const hostPath = (host) => '/system/hosts/' + segment(host.trim())
  const approve = async ({ host }, form) => {
    await request('PUT', hostPath(host), { body: { application } })
    form.reset()
  }
  const link = (host) => html`<a href="${protocol}//${host}${port && ':' + port}/"
    target="_blank" rel="noreferrer">${host} <${Icon} name="external-link" /></a>`
  const action = (host) =>
    host.endsWith('.localhost')
      ? html`<${Badge}>Local only<//>`
      : isSuperuser() &&
        html`<${DeleteButton} path=${hostPath(host)}
          confirm="Revoke ${host}? Browsers will delete the site's stored data.">Revoke<//>`
  const columns = [
    ['Host name', link],
    ['', action, 'end'],
  ]
  const form = html`<${Form} action=${approve} button="Approve">
    <${Field} label="New host name" name="host" placeholder="app.example.org" required />
  <//>`
  return html`<${Card} title="Host names"
    description="Point a name's DNS record at the cluster. The superuser then approves the name.">
    <${Table} rows=${hosts} columns=${columns} empty="The site needs a host name to be reachable." />
    ${isSuperuser() && form}
  <//>`
}
