// The push notifications page: notifiers, a test form, and delivery status.

import { request, segment } from './api.js'
import {
  count,
  html,
  usePolling,
  useRequest,
  useState,
  Badge,
  Button,
  Card,
  Dialog,
  Field,
  Form,
  Loaded,
  PageHeader,
  Table,
  Time,
  Value,
} from './ui.js'
/** @import { StoredEntity } from './api.js' */
/** @import { State } from './ui.js' */

const isFinished = (n) => ['FINISHED', 'FAILED', 'CANCELED', 'EXPIRED'].includes(n.state)

const stateTones = { FINISHED: 'good', FAILED: 'bad', EXPIRED: 'warn' }

const textOf = (n) => (n.payloads ? Object.values(n.payloads)[0] : n.title || n.body)

const summarize = (n) => html`<div><${Value} of=${textOf(n)} /></div>
  <small><${Time} at=${n.created} /></small>
  ${n.errorMessage && html`<div class="bad">${n.errorMessage}</div>`}`

export function Push({ path }) {
  const notifiers = useRequest(path + '/notifiers', { limit: 100 })
  // The application may use the name "notifications" for its own data.
  const settings = useRequest(path + '/notifications/_settings')
  const builtIn =
    path + (settings.data?.data?.builtIn === false ? '/_notifications' : '/notifications')
  const sent = useRequest(!settings.busy && builtIn, { limit: 20 })
  /** @type {State<StoredEntity>} */
  const [selected, setSelected] = useState()
  usePolling(3000, () => sent.data?.entities.some((n) => !isFinished(n)) && sent.reload())
  const send = async ({ to, who, title, body, url, data }, form) => {
    // Without a name, the path would address all devices.
    if (to !== 'devices' && !who.trim()) throw new SyntaxError('enter a name or UUID.')
    if (to === 'devices' && who) throw new SyntaxError('clear the name to send to all devices.')
    const target = {
      user: `/users/${segment(who)}`,
      group: `/groups/${segment(who)}`,
      device: `/devices/${segment(who)}`,
      devices: '/devices/*',
    }[to]
    const { entities } = await request('POST', `${path}${target}/notifications`, {
      body: {
        title: title || undefined,
        body,
        url: url || undefined,
        data: data ? JSON.parse(data) : undefined,
        debug: true,
      },
    })
    setSelected(entities[0])
    for (const name of ['title', 'body', 'url', 'data']) form.elements[name].value = ''
    sent.reload()
  }
  return html`<${PageHeader} title="Push notifications"
      description="Send notifications to your users' devices, and check their delivery." />
    <${Card} title="Notifiers"
      actions=${html`<a class="button" href="#${path}/data/notifiers">Configure …</a>`}>
    <${Loaded} of=${notifiers}>${({
      entities,
    }) => html`<${Table} rows=${entities} empty="No notifiers yet. A notifier configures a push provider: apple, google, webpush, windows, or noop for testing." columns=${[
      ['Name', (n) => n.name],
      ['Provider', (n) => n.provider],
      ['Environment', (n) => n.environment],
    ]} />
      ${
        entities.length > 0 &&
        html`<h3>Send a notification</h3>
        <${Form} action=${send} button="Send"><div class="row">
          <${Field} label="To"><select name="to"><option value="user">User</option><option value="group">Group</option><option value="device">Device</option><option value="devices">All devices</option></select><//>
          <${Field} label="Name or UUID" name="who" />
        </div><div class="row">
          <${Field} label="Title" name="title" />
          <${Field} label="Message" name="body" required />
          <${Field} label="Link" name="url" placeholder="/orders/17" />
          <${Field} label="Data (JSON)" name="data" placeholder=${'{"order": 17}'} />
        </div><//>`
      }`}<//><//>
    <${Card} title="Recent notifications">
    <${Loaded} of=${sent}>${({ entities }) =>
      html`<${Table} rows=${entities} open=${setSelected} empty="No notifications yet." columns=${[
        ['Message', summarize, 'wrap'],
        ['State', (n) => html`<${Badge} tone=${stateTones[n.state]}>${n.state?.toLowerCase()}<//>`],
        ['Devices', (n) => count(n.expectedCount ?? n.deviceProcessedCount ?? 0)],
        ['Delivered', (n) => count(n.statistics?.sent ?? 0)],
        ['Failed', (n) => count(n.statistics?.errors ?? 0)],
        [
          '',
          (n) => html`<button class="plain" onClick=${() => setSelected(n)}>Receipts</button>`,
          'end',
        ],
        [
          '',
          (n) =>
            !isFinished(n) &&
            !n.canceled &&
            html`<${Button} class="plain" action=${async () => {
              await request('PUT', `${builtIn}/${n.uuid}`, { body: { canceled: true } })
              sent.reload()
            }}>Cancel<//>`,
          'end',
        ],
      ]} />`}<//><//>
    ${selected && html`<${Receipts} key=${selected.uuid} path=${builtIn} notification=${sent.data?.entities.find((n) => n.uuid === selected.uuid) ?? selected} close=${() => setSelected()} />`}`
}

function explainNoReceipts(n) {
  if (n.state === 'FINISHED' && !n.statistics?.sent && !n.statistics?.errors)
    return 'Nothing was sent, because no recipient has a device with a token for a notifier.'
  if (n.debug) return 'No receipts yet.'
  return 'No receipts were stored. Set debug on a notification to store its receipts.'
}

function Receipts({ path, notification, close }) {
  const loaded = useRequest(`${path}/${notification.uuid}/receipts`, { limit: 100 })
  usePolling(2000, loaded.reload)
  return html`<${Dialog} wide title="Receipts" close=${close}>
    <${Loaded} of=${loaded}>${({ entities }) =>
      html`<${Table} rows=${entities} empty=${explainNoReceipts(notification)} columns=${[
        ['Sent', (r) => html`<${Time} at=${r.sent} />`],
        ['To', (r) => html`<code>${r.notifierId}</code>`, 'wrap'],
        ['Error', (r) => r.errorMessage ?? r.errorCode ?? 'none', 'wrap'],
      ]} />`}<//><//>`
}
