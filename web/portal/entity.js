// The entity drawer: properties (as a form or as JSON), referrers, connections and the file.

import { isBuiltIn, request, segment } from './api.js'
import { own, titleOf } from './datamodel.js'
import { EntityForm } from './entityform.js'
import { Referrers } from './entityreferrers.js'
import { describeFile, Preview } from './preview.js'
import {
  html,
  useEffect,
  useRequest,
  useState,
  Button,
  Dialog,
  Download,
  Field,
  Form,
  Loaded,
  ErrorMessage,
  Table,
  Tabs,
  Time,
} from './ui.js'
import { useUpload } from './upload.js'
/** @import { StoredEntity } from './api.js' */
/** @import { State } from './ui.js' */

// Initial form fields for new entities in the built-in collections.
const builtinFields = {
  users: { username: '', name: '', email: '', password: '' },
  groups: { path: '', title: '' },
  roles: { name: '', title: '' },
  devices: { name: '' },
  notifiers: { name: '', provider: '' },
  folders: { name: '', path: '' },
}

/** Returns the draft of a new entity. Without a schema, it has the properties of other entities. */
function blankEntity(collection, { settings, fields, example }) {
  const builtIn = isBuiltIn(collection) && own(builtinFields, collection.replace(/^_/, ''))
  const draft = { ...builtIn }
  if (!builtIn && !settings.schema?.properties) {
    const names = Object.keys(example).slice(0, 50)
    for (const name of names.length ? names : ['name']) draft[name] = undefined
  }
  for (const { name, type, required, initial } of fields.values())
    draft[name] = initial ?? (required && type === 'boolean' ? false : undefined)
  return draft
}

/** A drawer that edits an entity, or creates one if id is not set. */
export function Entity({ path, collection, id, model, changed, close }) {
  const url = id && `${path}/${segment(collection)}/${segment(id)}`
  const loaded = useRequest(url)
  const [tab, setTab] = useState('Form')
  /** @type {State<Record<string, unknown>>} */
  const [newEntity] = useState(() => blankEntity(collection, model))
  const entity = id ? loaded.data?.entities[0] : newEntity
  // The version of the entity on which the unsaved changes are based.
  /** @type {State<StoredEntity>} */
  const [edited, setEdited] = useState()
  // The File tab stays mounted during its upload, because unmounting it cancels the upload.
  const [isUploading, setUploading] = useState(false)
  const trackUpload = async (upload) => {
    setUploading(true)
    try {
      await upload
    } catch (e) {
      setTab('File')
      throw e
    } finally {
      setUploading(false)
    }
  }
  const confirmClose = () => {
    if (isUploading && !confirm('Close and cancel the upload?')) return false
    return (!edited || confirm('Close and discard your unsaved changes?')) && close()
  }
  const editing = tab === 'Form' || tab === 'JSON'
  const tabs = id
    ? [
        'Form',
        'JSON',
        ...(collection === 'users' ? ['Account'] : collection === 'groups' ? ['Members'] : []),
        'Referenced by',
        'Connections',
        'File',
      ]
    : ['Form', 'JSON']
  const reload = () => {
    loaded.reload()
    changed()
  }
  const remove = async () => {
    await request('DELETE', url, { headers: { 'If-Match': `"${entity.metadata.etag}"` } })
    changed()
    close()
  }
  return html`<${Dialog} drawer title=${id ? (entity ? titleOf(entity) : '…') : `New entity in ${collection}`} close=${confirmClose}>
    <${ErrorMessage} error=${loaded.error} retry=${loaded.reload} />
    ${
      entity &&
      html`
      <${Tabs} label="Entity" tabs=${Object.fromEntries(tabs.map((name) => [name, name]))}
        selected=${tab} select=${setTab} />
      ${
        (editing || edited) &&
        html`<div hidden=${!editing}><${EntityForm} key=${(edited ?? entity).metadata?.etag}
        path=${path} collection=${collection} model=${model} entity=${edited ?? entity} latest=${entity}
        asJSON=${tab === 'JSON'} isVisible=${editing}
        edit=${() => setEdited(edited ?? entity)} changed=${changed}
        saved=${close} reload=${() => {
          setEdited()
          loaded.reload()
        }} /></div>`
      }
      ${tab === 'Account' && html`<${Account} url=${url} user=${entity} reload=${reload} />`}
      ${tab === 'Members' && html`<${Members} title="Users" url=${url + '/users'} /><${Members} title="Roles" url=${url + '/roles'} />`}
      ${tab === 'Referenced by' && html`<${Referrers} path=${path} collection=${collection} uuid=${entity.uuid} />`}
      ${tab === 'Connections' && html`<${Connections} path=${path} url=${url} />`}
      ${
        (tab === 'File' || isUploading) &&
        html`<div hidden=${tab !== 'File'}><${File} isVisible=${tab === 'File'}
        ...${{ path, collection, entity, reload, trackUpload }} /></div>`
      }
      ${
        id &&
        html`<footer class="quiet"><span><code>${entity.uuid}</code><br />created <${Time} at=${entity.created} />, modified <${Time} at=${entity.modified} /></span>
        <${Button} class="danger" confirm=${`Delete the entity ${titleOf(entity)} and all of its data?`} action=${remove}>Delete<//></footer>`
      }`
    }
  <//>`
}

/** The Account tab of a user: activation, roles, groups, tokens and password. */
function Account({ url, user, reload }) {
  const password = async ({ newpassword }, form) => {
    await request('PUT', url + '/password', { body: { newpassword }, secret: true })
    form.reset()
  }
  return html`<p>${user.activated ? 'This user is active.' : html`<b class="bad">This user is inactive and cannot sign in.</b>`}
      ${
        user.activated
          ? html` <${Button} confirm="Deactivate this user? All of their sessions will be revoked immediately." action=${async () => {
              await request('POST', url + '/deactivate')
              reload()
            }}>Deactivate<//>
          <${Button} confirm="Sign this user out everywhere?" action=${() => request('POST', url + '/revoketokens')}>Sign out everywhere<//>`
          : html` <${Button} action=${async () => {
              await request('PUT', url, { body: { activated: true } })
              reload()
            }}>Activate<//>`
      }</p>
    <${Members} title="Roles" url=${url + '/roles'} />
    <${Members} title="Groups" url=${url + '/groups'} />
    <${Token} url=${url} />
    <h3>Change password</h3>
    <${Form} action=${password} button="Set password"><${Field} label="New password (revokes all sessions)" name="newpassword" type="password" autocomplete="new-password" required /><//>`
}

/** Creates an access token for a user and displays it once. */
function Token({ url }) {
  /** @type {State<string>} */
  const [token, setToken] = useState()
  const createToken = async () =>
    setToken((await request('GET', url + '/token', { query: { ttl: 3600_000 } })).access_token)
  return html`<h3>Token</h3>
    ${
      token
        ? html`<pre>TOKEN=${token}</pre><p role="status"><b>Copy the token now: it will not be shown again.</b></p>`
        : html`<p><${Button} action=${createToken}>Create token<//> <small>The token lets you act as this user for one hour.</small></p>`
    }`
}

/** Lists and edits the roles or groups of a user, or the users or roles of a group. */
function Members({ title, url }) {
  const loaded = useRequest(url, { limit: 100 })
  const change = (method, name) => async () => {
    await request(method, `${url}/${segment(name)}`)
    loaded.reload()
  }
  return html`<h3>${title}</h3>
    <${Loaded} of=${loaded}>${({ entities, cursor }) =>
      html`<ul class="permissions">${entities.map(
        (e) => html`<li key=${e.uuid}>${titleOf(e)}
      <${Button} class="plain" aria-label=${`Remove ${titleOf(e)}`} action=${change('DELETE', e.uuid)}>✕<//></li>`,
      )}${!entities.length && html`<li class="quiet">None</li>`}${cursor && html`<li class="quiet">and more</li>`}</ul>`}<//>
    <${Form} button="Add" action=${async ({ name }, form) => {
      await change('POST', name)()
      form.reset()
    }}><input name="name" placeholder=${title === 'Groups' ? 'path' : 'name'} required aria-label=${'Add to ' + title.toLowerCase()} /><//>`
}

/** Lists and edits an entity's outgoing connections, and lists its incoming connections. */
function Connections({ path, url }) {
  /** @type {State<[direction: string, verb: string, cursor?: string]>} */
  const [[direction, verb, cursor], choose] = useState(['', ''])
  const found = useRequest(verb && `${url}${direction}/${segment(verb)}`, { limit: 100, cursor })
  const linkTo = (e) =>
    `#${path}/data/${segment(collections.find((c) => c.type === e.type)?.name ?? e.type)}/${e.uuid}`
  const collections = Object.values(
    useRequest(path, undefined, { quiet: true }).data?.entities[0].metadata.collections ?? {},
  )
  const entity = useRequest(url)
  const metadata = entity.data?.entities[0].metadata ?? {}
  const outgoingButton = (name) =>
    html`<button type="button" aria-pressed=${verb === name && !direction} onClick=${() => choose(['', name])}>${name} →</button>`
  const incomingButton = (name) =>
    html`<button type="button" aria-pressed=${verb === name && direction !== ''} onClick=${() => choose(['/connecting', name])}>← ${name}</button>`
  const connect = async ({ verb, target }, form) => {
    await request('POST', `${url}/${segment(verb)}/${target.split('/').map(segment).join('/')}`)
    form.reset()
    entity.reload()
    choose(['', verb])
    found.reload()
  }
  return html`<p>${Object.keys(metadata.connections ?? {}).map(outgoingButton)} ${Object.keys(metadata.connecting ?? {}).map(incomingButton)}
      ${!metadata.connections && !metadata.connecting && html`<span class="quiet">No connections.</span>`}</p>
    ${
      verb &&
      html`<${Loaded} of=${found}>${({
        entities,
      }) => html`<${Table} rows=${entities} empty="No connected entities."
      columns=${[
        ['Type', (e) => e.type],
        ['Name', (e) => html`<a href=${linkTo(e)}>${titleOf(e)}</a>`],
        [
          '',
          (e) =>
            !direction &&
            html`<${Button} class="plain" action=${async () => {
              await request('DELETE', `${url}/${segment(verb)}/${e.uuid}`)
              found.reload()
              entity.reload()
            }}>Disconnect<//>`,
          'end',
        ],
      ]} />`}<//>`
    }
    ${found.data?.cursor && html`<p><button onClick=${() => choose([direction, verb, found.data.cursor])}>Next</button></p>`}
    <h3>New connection</h3>
    <${Form} action=${connect} button="Connect">
      <${Field} label="Verb" name="verb" placeholder="likes" required />
      <${Field} label="Target" name="target" placeholder="items/tea" required />
    <//>`
}

/** Previews, downloads, replaces or removes an entity's file. */
function File({ path, collection, entity, isVisible, reload, trackUpload }) {
  const url = `${path}/${segment(collection)}/${entity.uuid}`
  const fileMetadata = entity['file-metadata']
  const [upload, uploadStatus] = useUpload(path, collection)
  /** @type {State<string>} */
  const [text, setText] = useState()
  useEffect(() => {
    setText()
    if (fileMetadata?.['content-type']?.startsWith('text/'))
      request('GET', url + '/_file', { as: 'blob', headers: { Range: 'bytes=0-4095' } })
        .then((blob) => blob.text())
        .then(setText, () => {})
  }, [fileMetadata?.etag])
  const send = async (_, form) => {
    await trackUpload(upload(form.elements.file.files[0], { uuid: entity.uuid }))
    reload()
  }
  // The browser uses the last segment of the URL if the file has no name.
  const downloadPath = `${url}/_file/${entity.uuid}`
  // The preview is last, because it changes its height while it loads, which would move the buttons.
  return html`${
    fileMetadata?.['content-type']
      ? html`<p class="attachment">${describeFile(fileMetadata)}${' '}
      <${Download} path=${downloadPath} query=${{ download: true }}>Download<//>
      <${Button} confirm="Remove the file? The entity will be kept." action=${async () => {
        await request('DELETE', url + '/data')
        reload()
      }}>Remove file<//></p>`
      : html`<p class="quiet">${fileMetadata?.error ?? 'No file attached.'}</p>`
  }
    <${Form} action=${send} button="Upload"><input type="file" name="file" required aria-label="File" /><//>
    ${uploadStatus}
    ${text && html`<pre class="preview" tabindex="0">${text}${fileMetadata?.['content-length'] > 4096 && ' …'}</pre>`}
    ${isVisible && html`<${Preview} path=${path} collection=${collection} entity=${entity} />`}`
}
