// The entity dialog: properties (as a form or as JSON), connections and the attached file.

import { parse, request, segment, stringify } from './api.js'
import {
  html,
  scrollIntoView,
  save,
  size,
  useEffect,
  useLayoutEffect,
  useRequest,
  useState,
  useAction,
  Button,
  Dialog,
  Field,
  Form,
  Loaded,
  ErrorMessage,
  Table,
  Time,
  Value,
} from './ui.js'

const readOnly = new Set(['uuid', 'type', 'created', 'modified', 'metadata', 'file-metadata'])

/** Returns an entity's display name. */
export const titleOf = (e) => String(e.name ?? e.username ?? e.title ?? e.path ?? e.uuid)

/** Returns the entity without its read-only properties. */
const editableProperties = (e) =>
  Object.fromEntries(Object.entries(e).filter(([name]) => !readOnly.has(name)))

// Initial form fields for new entities in the built-in collections.
const builtinFields = {
  users: { username: '', name: '', email: '', password: '' },
  groups: { path: '', title: '' },
  roles: { name: '', title: '' },
  devices: { name: '' },
  notifiers: { name: '', provider: '' },
  folders: { name: '', path: '' },
}

/** Returns the initial properties of a new entity: those of the example, with empty values. */
const blankEntity = (collection, example) =>
  builtinFields[collection] ??
  Object.fromEntries(
    Object.entries(editableProperties(example ?? {})).map(([name, value]) => [
      name,
      typeof value === 'string' ? '' : typeof value === 'boolean' ? false : undefined,
    ]),
  )

/**
 * A dialog that edits an entity, or creates one if id is not set. The optional example supplies the
 * property names for a new entity.
 */
export function Entity({ path, collection, id, example, changed, close }) {
  const url = `${path}/${segment(collection)}` + (id ? '/' + segment(id) : '')
  const loaded = useRequest(id ? url : null)
  const [tab, setTab] = useState('Form')
  const [newEntity] = useState(() => blankEntity(collection, example))
  const entity = id ? loaded.data?.entities[0] : newEntity
  // The version of the entity on which the unsaved changes are based.
  const [edited, setEdited] = useState()
  const confirmClose = () =>
    (!edited || confirm('Close and discard your unsaved changes?')) && close()
  const editing = tab === 'Form' || tab === 'JSON'
  const tabs = id
    ? [
        'Form',
        'JSON',
        ...(collection === 'users' ? ['Account'] : collection === 'groups' ? ['Members'] : []),
        'Connections',
        'File',
      ]
    : ['Form', 'JSON']
  const remove = async () => {
    await request('DELETE', url, { headers: { 'If-Match': `"${entity.metadata.etag}"` } })
    changed()
    close()
  }
  return html`<${Dialog} wide title=${id ? (entity ? titleOf(entity) : '…') : `New entity in ${collection}`} close=${confirmClose}>
    <${ErrorMessage} error=${loaded.error} retry=${loaded.reload} />
    ${
      entity &&
      html`
      <div class="tabs" role="tablist">${tabs.map((name) => html`<button role="tab" aria-selected=${tab === name} onClick=${() => setTab(name)}>${name}</button>`)}</div>
      ${
        (editing || edited) &&
        html`<div hidden=${!editing}><${Editor} key=${(edited ?? entity).metadata?.etag} url=${url} entity=${edited ?? entity} latest=${entity} as=${tab}
        edit=${() => setEdited(edited ?? entity)} saved=${() => {
          changed()
          close()
        }} reload=${() => {
          setEdited()
          loaded.reload()
        }} /></div>`
      }
      ${tab === 'Account' && html`<${Account} url=${url} user=${entity} reload=${loaded.reload} />`}
      ${tab === 'Members' && html`<${Members} title="Users" url=${url + '/users'} /><${Members} title="Roles" url=${url + '/roles'} />`}
      ${tab === 'Connections' && html`<${Connections} path=${path} url=${url} />`}
      ${tab === 'File' && html`<${File} url=${url} entity=${entity} reload=${loaded.reload} />`}
      ${
        id &&
        html`<footer class="quiet"><span><code>${entity.uuid}</code><br />created <${Time} at=${entity.created} />, modified <${Time} at=${entity.modified} /></span>
        <${Button} class="danger" confirm=${`Delete the entity ${titleOf(entity)} and all of its data?`} action=${remove}>Delete<//></footer>`
      }`
    }
  <//>`
}

/** Returns the names of the properties that differ between two entities. */
const changedProperties = (a, b) =>
  [...new Set([...Object.keys(a), ...Object.keys(b)])].filter(
    (name) => stringify(a[name]) !== stringify(b[name]),
  )

/**
 * Edits properties as a form or as JSON. It sends only the changed properties, with If-Match to
 * detect concurrent updates. The latest prop includes changes made in the dialog's other tabs.
 */
function Editor({ url, entity, latest, as, edit, saved, reload }) {
  const [draft, storeDraft] = useState(editableProperties(entity))
  const setDraft = (draft) => {
    storeDraft(draft)
    edit()
  }
  const [text, setText] = useState()
  // The server's version of the entity, if another client has modified it since it was loaded.
  const [conflicting, setConflicting] = useState()
  useLayoutEffect(() => setText(undefined), [as])
  const [store, busy, error] = useAction(async () => {
    const next = text === undefined ? draft : parse(text)
    if (!entity.uuid) {
      // Omit form fields that were left empty.
      const filled = Object.entries(next).filter(([, value]) => as === 'JSON' || value !== '')
      await request('POST', url, { body: Object.fromEntries(filled), secret: 'password' in next })
      return saved()
    }
    const before = editableProperties(entity),
      patch = {}
    // A null value removes the property.
    for (const name of changedProperties(before, next)) patch[name] = next[name] ?? null
    // Uploading a file changes the ETag but no editable property, so it is not a conflict.
    const base =
      conflicting ??
      (changedProperties(before, editableProperties(latest)).length ? entity : latest)
    try {
      if (Object.keys(patch).length)
        await request('PUT', url, {
          body: patch,
          headers: { 'If-Match': `"${base.metadata.etag}"` },
        })
    } catch (e) {
      if (e.status !== 412) throw e
      return setConflicting((await request('GET', url)).entities[0])
    }
    saved()
  })
  const onInput = (e) => {
    setText(e.target.value)
    edit()
    // The text may be invalid JSON while the user is typing.
    try {
      setDraft(parse(e.target.value))
    } catch {}
  }
  return html`<form onSubmit=${(e) => {
    e.preventDefault()
    store()
  }}>
    ${
      as === 'JSON'
        ? html`<textarea class="json" spellcheck=${false} aria-label="JSON" value=${text ?? stringify(draft, 2)} onInput=${onInput} />`
        : html`<${Properties} of=${draft} change=${setDraft} />`
    }
    ${
      conflicting &&
      html`<div class="problem" role="alert" ref=${scrollIntoView}>This entity was modified after you opened it:
      <ul>${changedProperties(editableProperties(entity), editableProperties(conflicting)).map((name) => html`<li><b>${name}</b> ${name in conflicting ? html`is now <code><${Value} of=${conflicting[name]} /></code>` : 'was removed'}</li>`)}</ul>
      Save again to apply your changes to the new version, or <button type="button" onClick=${reload}>discard your changes</button></div>`
    }
    <${ErrorMessage} error=${error} />
    <p class="save"><button class="primary" disabled=${busy}>Save</button></p>
  </form>`
}

const defaultValues = { string: '', number: 0, boolean: false, JSON: {} }

/** Renders an input for each property, chosen by the type of its value. */
function Properties({ of: draft, change }) {
  const set = (name, value) => change({ ...draft, [name]: value })
  const add = (e) => {
    const form = e.target.closest('fieldset').closest('form')
    const { name, kind } = /** @type {Record<string, string>} */ (
      Object.fromEntries(new FormData(form))
    )
    if (name && !(name in draft)) set(name, defaultValues[kind])
    e.target.closest('fieldset').querySelector('input').value = ''
  }
  return html`${Object.entries(draft).map(
    ([name, value]) => html`<div class="property" key=${name}>
      <${Property} name=${name} value=${value} set=${(v) => set(name, v)} />
      <button type="button" class="plain" title="Remove" aria-label=${'Remove ' + name} onClick=${() => {
        const { [name]: _, ...rest } = draft
        change(rest)
      }}>✕</button>
    </div>`,
  )}
    <fieldset class="add"><legend>Add property</legend>
      <input name="name" aria-label="Name" placeholder="name" onKeyDown=${(e) => {
        if (e.key === 'Enter') {
          e.preventDefault()
          add(e)
        }
      }} />
      <select name="kind" aria-label="Type">${Object.keys(defaultValues).map((kind) => html`<option>${kind}</option>`)}</select>
      <button type="button" onClick=${add}>Add</button>
    </fieldset>`
}

function Property({ name, value, set }) {
  const [text, setText] = useState()
  const [optional] = useState(value === undefined)
  if (typeof value === 'boolean')
    return html`<${Field} label=${name}><input type="checkbox" checked=${value} onChange=${(e) => set(e.target.checked)} /><//>`
  if (typeof value === 'string') {
    return html`<${Field} label=${name}>${
      value.length > 80 || value.includes('\n')
        ? html`<textarea rows="4" value=${value} onInput=${(e) => set(e.target.value)} />`
        : html`<input type=${name === 'password' ? 'password' : 'text'} autocomplete=${name === 'password' ? 'new-password' : 'off'} value=${value} onInput=${(e) => set(e.target.value)} />`
    }<//>`
  }
  // Numbers are edited as JSON text to preserve their precision.
  const onInput = (e) => {
    setText(e.target.value)
    try {
      set(optional && !e.target.value.trim() ? undefined : parse(e.target.value))
      e.target.setCustomValidity('')
    } catch {
      e.target.setCustomValidity(
        'Invalid JSON. Enter a number such as 3.5, or a string in double quotes.',
      )
    }
  }
  const displayed = text ?? (optional ? '' : stringify(value, typeof value === 'object' ? 1 : 0))
  return html`<${Field} label=${name}>${
    displayed.includes('\n')
      ? html`<textarea class="json" rows=${Math.min(12, displayed.split('\n').length)} spellcheck=${false} value=${displayed} onInput=${onInput} />`
      : html`<input class="json" spellcheck=${false} value=${displayed} onInput=${onInput} />`
  }<//>`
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

/**
 * Resolves to a data: URL with the content of a blob. A blob: URL would have the portal's origin,
 * so an uploaded SVG opened in a new tab could run scripts with the administrator's session.
 */
const dataURL = (blob) =>
  new Promise((resolve, reject) => {
    const reader = new FileReader()
    reader.onload = () => resolve(reader.result)
    reader.onerror = () => reject(reader.error)
    reader.readAsDataURL(blob)
  })

/** Previews, downloads, replaces or removes an entity's file. */
function File({ url, entity, reload }) {
  const fileMetadata = entity['file-metadata']
  const [imageURL, setImageURL] = useState()
  const [text, setText] = useState()
  const load = (headers) =>
    request('GET', url, {
      as: 'blob',
      headers: { Accept: fileMetadata['content-type'], ...headers },
    })
  useEffect(() => {
    setImageURL()
    setText()
    if (
      fileMetadata?.['content-type']?.startsWith('image/') &&
      fileMetadata['content-length'] < 10 << 20
    )
      load()
        .then(dataURL)
        .then(setImageURL, () => {})
    if (fileMetadata?.['content-type']?.startsWith('text/'))
      load({ Range: 'bytes=0-4095' })
        .then((blob) => blob.text())
        .then(setText, () => {})
  }, [fileMetadata?.etag])
  const send = async (_, form) => {
    const data = new FormData()
    data.set('file', form.elements.file.files[0])
    await request('PUT', url, { body: data })
    reload()
  }
  return html`${
    fileMetadata?.['content-type']
      ? html`<p>${fileMetadata.filename && fileMetadata.filename + ', '}${fileMetadata['content-type']}, ${size(fileMetadata['content-length'])}${' '}
      <${Button} action=${async () => save(fileMetadata.filename ?? titleOf(entity), await load())}>Download<//>
      <${Button} confirm="Remove the file? The entity will be kept." action=${async () => {
        await request('DELETE', url + '/data')
        reload()
      }}>Remove file<//></p>
      ${text && html`<pre class="preview" tabindex="0">${text}${fileMetadata['content-length'] > 4096 && ' …'}</pre>`}
      ${imageURL && html`<img class="preview" src=${imageURL} alt="" />`}`
      : html`<p class="quiet">${fileMetadata?.error ?? 'No file attached.'}</p>`
  }
    <${Form} action=${send} button="Upload"><input type="file" name="file" required aria-label="File" /><//>`
}
