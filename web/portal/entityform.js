// The form that creates or updates an entity.

import { ApiError, parse, request, segment, stringify } from './api.js'
import {
  editableProperties,
  fileFieldOf,
  fileProperty,
  hasCredentials,
  own,
  typeOf,
} from './datamodel.js'
import { CodeEditor } from './editor.js'
import {
  attribute,
  isEmpty,
  validate,
  validateFile,
  FileInput,
  Properties,
} from './entityfields.js'
import { describeFile, Preview } from './preview.js'
import {
  html,
  scrollIntoView,
  useAction,
  useLayoutEffect,
  useRef,
  useState,
  ErrorMessage,
  Value,
} from './ui.js'
import { useUpload } from './upload.js'
/** @import { StoredEntity } from './api.js' */
/** @import { Ref, State } from './ui.js' */

/** Returns the names of the editable properties that differ between two entities. */
const changedProperties = (a, b) =>
  Object.keys(editableProperties({ ...a, ...b })).filter(
    (name) => stringify(own(a, name)) !== stringify(own(b, name)),
  )

function parseObject(text) {
  const value = parse(text)
  if (typeOf(value) !== 'object') throw new SyntaxError('an entity must be a JSON object')
  return value
}

/** Writes properties, and returns the entity. */
async function send(method, url, body, headers) {
  // Without strict, the server would rename the members of a location with lat and lon.
  const query = { strict: body.location?.lon !== undefined }
  const options = { body, query, headers, secret: hasCredentials(body) }
  return (await request(method, url, options)).entities[0]
}

/**
 * Creates an entity from the nonempty properties of the draft, and returns it. The optional function
 * sendWithFile writes the properties together with a file.
 */
function create(url, draft, sendWithFile) {
  const body = Object.fromEntries(Object.entries(draft).filter(([, value]) => !isEmpty(value)))
  if (sendWithFile) return sendWithFile({ properties: body })
  // The server creates nothing for an empty object.
  if (!Object.keys(body).length) body.name = null
  return send('POST', url, body)
}

/** Sends the differences between before and draft, provided that base is the current version. */
async function update(url, before, draft, base, sendWithFile) {
  const names = changedProperties(before, draft)
  if (!names.length && !sendWithFile) return base
  // A null value removes the property.
  const body = Object.fromEntries(
    names.map((name) => [name, isEmpty(own(draft, name)) ? null : draft[name]]),
  )
  // The server replaces a user's proven address only on explicit request.
  if (base.type === 'user' && 'email' in body) body.proven ??= false
  const target = `${url}/${base.uuid}`
  const { etag } = base.metadata
  if (!sendWithFile) return send('PUT', target, body, { 'If-Match': `"${etag}"` })
  // An upload cannot have a precondition, so only changes before its start are detected.
  if ((await request('GET', target)).entities[0].metadata.etag !== etag)
    throw new ApiError(412, 'precondition_failed', 'The entity was modified.')
  return sendWithFile({ uuid: base.uuid, properties: body })
}

/**
 * Edits an entity of a collection, as a form or as JSON. latest is the entity with the changes made
 * in the drawer's other tabs, and isVisible is false while one of those tabs is selected. edit is
 * called after each input, changed after each write, and saved when everything is stored.
 */
export function EntityForm({ path, collection, model, entity, latest, asJSON, isVisible, ...on }) {
  const url = `${path}/${segment(collection)}`
  const [upload, uploadStatus] = useUpload(path, collection)
  /** @type {Ref<HTMLFormElement>} */
  const form = useRef()
  const [draft, setDraft] = useState(() => editableProperties(entity))
  // The text of the JSON view, until the form is edited. Each revision resets the form's inputs.
  /** @type {State<{revision: number, text?: string, error?: Error}>} */
  const [json, setJSON] = useState({ revision: 0 })
  /** @type {State<File>} */
  const [file, setFile] = useState()
  /** @type {State<Record<string, string>>} */
  const [errors, setErrors] = useState({})
  // The server's version of the entity, if another client has modified it since it was loaded.
  /** @type {State<StoredEntity>} */
  const [conflicting, setConflicting] = useState()
  // The last successful write, which must not be repeated if only the upload has failed.
  /** @type {State<{stored: StoredEntity, draft: Record<string, unknown>}>} */
  const [written, setWritten] = useState()
  const attached = latest[fileProperty]
  const fileField = fileFieldOf(model.settings)
  // A schema that describes the file must validate it together with the properties.
  const sendWithFile = fileField && file && ((target) => upload(file, target))

  const write = async () => {
    // Uploading a file changes the ETag but no editable property, so it is not a conflict.
    const loaded = changedProperties(entity, latest).length ? entity : latest
    const base = conflicting ?? written?.stored ?? loaded
    try {
      return await (base.uuid
        ? update(url, written?.draft ?? entity, draft, base, sendWithFile)
        : create(url, draft, sendWithFile))
    } catch (e) {
      if (e.status === 412)
        return setConflicting((await request('GET', `${url}/${base.uuid}`)).entities[0])
      const names = Object.keys(draft).filter((name) => draft[name] !== undefined)
      const attributed = attribute(e, [...names, ...model.fields.keys(), fileProperty])
      if (!Object.keys(attributed).length) throw e
      setErrors(attributed)
    }
  }
  const [save, busy, error] = useAction(async () => {
    if (json.error) throw json.error
    const invalid = validate(draft, entity, model.fields)
    const fileError = validateFile(file, attached, fileField)
    if (fileError) invalid[fileProperty] = fileError
    setErrors(invalid)
    const stored = !Object.keys(invalid).length && (await write())
    if (!stored) return
    setWritten({ stored, draft })
    setConflicting()
    try {
      if (file && !sendWithFile) await upload(file, { uuid: stored.uuid })
    } catch (e) {
      throw new ApiError(e.status, e.code, `The entity was saved, but not its file: ${e.message}`)
    } finally {
      on.changed()
    }
    on.saved()
  })
  const focusPending = useRef(false)
  useLayoutEffect(() => {
    const invalid = focusPending.current && form.current.querySelector('[aria-invalid=true]')
    if (invalid) /** @type {HTMLElement} */ (invalid).focus()
  }, [errors])
  const submit = (e) => {
    e.preventDefault()
    focusPending.current = true
    save()
  }
  const change = (name, value) => {
    focusPending.current = false
    setDraft((draft) => ({ ...draft, [name]: value }))
    setErrors(({ [name]: _, ...others }) => others)
    setJSON({ revision: json.revision })
    on.edit()
  }
  const changeJSON = (text) => {
    try {
      setDraft(parseObject(text))
      setJSON({ text, revision: json.revision + 1 })
    } catch (error) {
      setJSON({ text, error, revision: json.revision })
    }
    on.edit()
  }
  const chooseFile = (chosen) => {
    focusPending.current = false
    setFile(chosen)
    setErrors(({ [fileProperty]: _, ...others }) => others)
    on.edit()
  }
  const showJSON = asJSON || !!json.error
  return html`<form class="entity-form" ref=${form} novalidate onSubmit=${submit}>
    ${!asJSON && json.error && html`<p class="notice">Correct the JSON to return to the form.</p>`}
    ${
      showJSON &&
      html`<${CodeEditor} label="JSON" language="json" value=${json.text ?? stringify(draft, 2)}
        onChange=${changeJSON} />
      ${Object.entries(errors).map(
        ([name, message]) => html`<p class="problem" role="alert"><b>${name}</b>: ${message}</p>`,
      )}`
    }
    <div hidden=${showJSON}>
      <${Properties} key=${json.revision} fields=${model.fields} example=${model.example}
        closed=${model.settings.schema?.additionalProperties === false}
        ...${{ path, draft, errors, change }} />
    </div>
    ${
      attached &&
      isVisible &&
      !showJSON &&
      html`<figure class="attachment">
        <${Preview} path=${path} collection=${collection} entity=${latest} />
        <figcaption class="quiet">${describeFile(attached)}</figcaption>
      </figure>`
    }
    <${FileInput} field=${fileField} attached=${attached} error=${errors[fileProperty]} choose=${chooseFile} />
    ${conflicting && html`<${Conflict} before=${entity} now=${conflicting} discard=${on.reload} />`}
    <${ErrorMessage} error=${error} />
    <div class="save">${uploadStatus}<button class="primary" disabled=${busy}>${busy ? 'Saving …' : 'Save'}</button></div>
  </form>`
}

/** Lists the changes that another client has made to an entity. */
function Conflict({ before, now, discard }) {
  const describe = (name) =>
    name in now ? html`is now <code><${Value} of=${now[name]} /></code>` : 'was removed'
  return html`<div class="problem" role="alert" ref=${scrollIntoView}>
    This entity was modified after you opened it:
    <ul>${changedProperties(before, now).map((name) => html`<li><b>${name}</b> ${describe(name)}</li>`)}</ul>
    Save again to apply your changes to the new version, or${' '}
    <button type="button" onClick=${discard}>discard your changes</button>
  </div>`
}
