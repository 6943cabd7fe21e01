// Code snippets for a collection, with an example entity that follows its schema.

import { isBuiltIn, request, segment, serverURL, stringify } from './api.js'
import { dataLink, flatten, isUUID, own, titleNames, typeOf, keyProperties } from './datamodel.js'
import { EntityPicker } from './entitypicker.js'
import { html, useEffect, useState, Dialog, Loaded, Snippet, Tabs } from './ui.js'
/** @import { ApiError } from './api.js' */
/** @import { State } from './ui.js' */

// Placeholders that each language replaces with an expression, so that a snippet can run repeatedly
// without violating a unique key. The first is as long as its replacement.
const uniqueText = '%UNIQUE%'
const uniqueNumber = '%NUMBER%'

/**
 * Returns a value for a flattened schema, or undefined if it finds no finite one. sample is a
 * stored value, if there is one. walk holds the enclosing subschemas and the remaining work.
 */
function exampleValue(schema, root, sample, isUnique, walk = { path: new Set(), steps: 1000 }) {
  const given = schema.const ?? schema.enum?.find((value) => value !== null)
  const suggested = schema.examples?.[0] ?? schema.default
  if (given !== undefined || (suggested !== undefined && !isUnique)) return given ?? suggested
  const nested = (child = {}, sample) => {
    const flat = walk.steps-- > 0 && flatten(child, root)
    let value
    if (flat && !walk.path.has(child)) {
      walk.path.add(child)
      value = exampleValue(flat, root, sample, false, walk)
      walk.path.delete(child)
    }
    if (value !== undefined || !flat) return value
    if (flat.type === 'array' && !flat.minItems) return []
    return flat.nullable ? null : undefined
  }
  const alternatives = !schema.type && (schema.anyOf ?? schema.oneOf)
  if (alternatives)
    return alternatives.reduce((value, other) => value ?? nested(other, sample), undefined)
  switch (schema.type ?? typeOf(sample)) {
    case 'boolean':
      return false
    case 'integer':
    case 'number':
      return exampleNumber(schema, isUnique)
    case 'array': {
      const length = Math.min(schema.minItems ?? 1, 1000)
      const items = Array.from({ length }, (_, i) => nested(schema.items, sample?.[i]))
      if (!items.includes(undefined)) return items
      return schema.minItems ? undefined : []
    }
    case 'object': {
      const names = schema.type ? schema.required : Object.keys(sample).slice(0, 5)
      const members = names.map((name) => [
        name,
        nested(own(schema.properties, name), own(sample, name)),
      ])
      return members.some(([, value]) => value === undefined)
        ? undefined
        : Object.fromEntries(members)
    }
  }
  const text = exampleText(schema, isUnique ? uniqueText : '')
  return matchesPattern(schema, text) ? text : patternText(schema, suggested ?? sample, isUnique)
}

function exampleNumber(schema, isUnique) {
  const step = schema.multipleOf ?? 1
  const low = Math.max(schema.minimum ?? -Infinity, (schema.exclusiveMinimum ?? -Infinity) + step)
  const high = Math.min(schema.maximum ?? Infinity, (schema.exclusiveMaximum ?? Infinity) - step)
  if (isUnique && step === 1 && high === Infinity) return uniqueNumber
  if (low > high)
    return (
      ((schema.minimum ?? schema.exclusiveMinimum) + (schema.maximum ?? schema.exclusiveMaximum)) /
      2
    )
  return Math.min(high, Math.ceil(Math.max(low, 1) / step) * step)
}

function exampleText({ format, minLength = 0, maxLength = Infinity }, suffix) {
  const formatted = {
    email: `lee${suffix}@example.com`,
    uri: `https://example.com/${suffix}`,
    date: '2030-01-31',
    time: '09:00:00Z',
    'date-time': '2030-01-31T09:00:00Z',
    uuid: '01a2b3c4-5e11-41e7-8000-0242ac110002',
    ipv4: '192.0.2.1',
    ipv6: '2001:db8::1',
  }
  if (maxLength < suffix.length) suffix = ''
  const prefix = 'example'.padEnd(minLength, 'x').slice(0, maxLength - suffix.length)
  return formatted[format] ?? prefix + suffix
}

/** Returns a common kind of string that matches the schema's pattern, or else the sample. */
function patternText(schema, sample, isUnique) {
  const candidates = [!isUnique && sample, 'example', 'abc', 'ABC', 'AB', '12345', '#336699']
  return candidates.find((text) => text && matchesPattern(schema, text)) ?? sample ?? 'example'
}

function matchesPattern({ pattern = '' }, value) {
  try {
    return new RegExp(pattern, 'u').test(String(value).replace(uniqueText, 'a1b2c3d4'))
  } catch {
    // The server also accepts patterns that the flag u forbids.
    return true
  }
}

/** Returns an entity that a user can create, without its references. */
function exampleEntity({ settings, fields, example }) {
  const { schema: root, readOnly = [], hidden = [], unique = [] } = settings
  const inSchema = [...fields.keys()].filter((name) => fields.get(name).inSchema)
  const suggested = (inSchema.length ? inSchema : Object.keys(example)).slice(0, 6)
  const required = [...fields.keys()].filter((name) => fields.get(name).required)
  const entity = {}
  for (const name of [...(suggested.length ? suggested : ['title']), ...required]) {
    const { schema = {}, target, stamped, sequence, initial } = fields.get(name) ?? {}
    if (target || stamped || sequence || [...readOnly, ...hidden].includes(name)) continue
    const isUnique = name === 'name' || unique.flatMap(keyProperties).includes(name)
    const value = initial ?? exampleValue(schema, root, own(example, name), isUnique) ?? null
    if (required.includes(name) || matchesPattern(schema, value)) entity[name] = value
  }
  return entity
}

/**
 * Returns {token, entity, warnings} for snippets that run as the user with the given UUID, or as a
 * guest. The entity refers to targets that this caller can read.
 */
async function prepare(path, collection, model, user) {
  const grant =
    user && (await request('GET', `${path}/users/${user}/token`, { query: { ttl: 3600_000 } }))
  const token = grant?.access_token
  const headers = token && { Authorization: 'Bearer ' + token }
  // The empty key prevents a rejected token from ending the administrator's session.
  const asCaller = { anonymous: true, key: '', headers }
  const first = async (list, options) =>
    (await request('GET', `${path}/${list}`, { query: { limit: 1 }, quiet: true, ...options }))
      .entities[0]
  const findTarget = async (name) => {
    if (user && name === 'users') return { uuid: user }
    if (user && name === 'groups') return first(`users/${user}/groups`)
    return first(segment(name), asCaller)
  }
  const warnings = []
  await first(segment(collection), asCaller).catch((e) => {
    if (e.status !== 401 && e.status !== 403) throw e
    warnings.push(
      user
        ? `This user has no permission to list ${collection}.`
        : html`Guests cannot list ${collection}. To run the snippets, select a user above, or
          ${' '}<a href=${dataLink(path, 'users')}>create one</a>.`,
    )
  })
  if (isBuiltIn(collection)) return { token, warnings }
  const entity = exampleEntity(model)
  const createRule = model.settings.rules?.create ?? ''
  if (createRule === 'false') return { token, warnings }
  const isDenied = warnings.length > 0
  for (const { name, schema, target, list, required, stamped } of model.fields.values()) {
    if (name in entity && !matchesPattern(schema, entity[name]))
      warnings.push(`Replace the value of ${name} with one that matches ${schema.pattern}.`)
    if (!target || stamped || !(required || createRule.split(/\W+/).includes(name))) continue
    const found = await findTarget(target).catch(() => {})
    const uuid = found?.uuid ?? `UUID of an entity in ${target}`
    entity[name] ??= list ? [uuid] : uuid
    if (found)
      for (const key of model.settings.references[name].match ?? []) entity[key] = found[key]
    else if (!isDenied)
      warnings.push(`${name} requires an entity in ${target} that this caller can read.`)
  }
  return { token, entity, warnings }
}

const shellString = (text) => `'${text.replaceAll("'", `'\\''`)}'`
const isIdentifier = (name) => /^[a-z_]\w*$/i.test(name)

/** Formats a value as a JavaScript expression. */
function literal(value) {
  if (value === uniqueNumber) return 'Date.now()'
  if (typeof value !== 'string') return stringify(value)
  const escaped = stringify(value).slice(1, -1).replaceAll("'", "\\'")
  const parts = escaped.split(uniqueText).map((part) => `'${part}'`)
  return parts.join(' + Math.random().toString(36).slice(2, 10) + ').replace(/ \+ ''$/, '')
}

function objectLiteral(object, indent) {
  const lines = Object.entries(object).map(
    ([name, value]) =>
      `${indent}  ${isIdentifier(name) ? name : literal(name)}: ${literal(value)},\n`,
  )
  return `{\n${lines.join('')}${indent}}`
}

const paragraphs = (...parts) => parts.filter(Boolean).join('\n\n')

const connect = ({ appURL, collection, token }) => `\
const app = new App(${literal(appURL)}${token ? `, {\n  token: '${token}',\n}` : ''})
const collection = app.collection(${literal(collection)})`

function clientSnippet(context) {
  const { entity } = context
  return paragraphs(
    `import { App } from '${serverURL}/client.js'`,
    connect(context),
    entity &&
      `// Create an entity.\nconst created = await collection.create(${objectLiteral(entity, '')})`,
    `// Read the newest entities.
const { entities, total } = await collection.page({ limit: 20, total: true })
console.log(total, entities)`,
    entity && context.cleansUp && '// Delete the example.\nawait collection.delete(created)',
  )
}

function reactSnippet(context) {
  const { entity } = context
  const title = titleNames.find((name) => own(entity ?? context.example, name)) ?? 'uuid'
  const add = `\n  const add = () => collection.create(${objectLiteral(entity ?? {}, '  ')})`
  const button = '\n      <button onClick={() => add().catch(alert)}>Add</button>'
  return `import { App } from '@trellisdb/client'
import { useLiveQuery } from '@trellisdb/client/react'

${connect(context)}

export function List() {
  const { data, error } = useLiveQuery(collection.limit(20))${entity ? add : ''}
  if (error) return <p role="alert">{error.message}</p>
  return (
    <>
      {data?.map((item) => <p key={item.uuid}>{item.${title}}</p>)}${entity ? button : ''}
    </>
  )
}`
}

function curlSnippet({ appURL, collection, token, entity }) {
  const url = shellString(`${appURL}/${segment(collection)}`)
  const curl = `curl ${url}${token ? ' \\\n  -H "Authorization: Bearer $TOKEN"' : ''}`
  const body = shellString(stringify(entity ?? {}, 2))
    .replaceAll(uniqueText, () => "'$(printf %x $RANDOM $RANDOM)'")
    .replaceAll(`"${uniqueNumber}"`, () => "'1$RANDOM$RANDOM'")
  return paragraphs(
    token && `TOKEN=${token}`,
    entity && `# Create an entity.\n${curl} -d ${body}`,
    `# Read the newest entities.\n${curl} -G -d limit=20 -d total=true`,
  )
}

const generators = { client: clientSnippet, react: reactSnippet, curl: curlSnippet }
const tabs = { client: 'JavaScript', react: 'React', curl: 'curl' }

/** A drawer with snippets that use a collection as a guest or as a selected user. */
export function CollectionSnippets({ path, collection, model, close }) {
  const [tab, setTab] = useState('client')
  /** @type {State<string>} */
  const [choice, setChoice] = useState()
  /** @type {State<{data?: Awaited<ReturnType<typeof prepare>>, error?: ApiError}>} */
  const [prepared, setPrepared] = useState({})
  const user = isUUID(choice) ? choice : undefined
  useEffect(() => {
    let isCurrent = true
    setPrepared({})
    prepare(path, collection, model, user).then(
      (data) => isCurrent && setPrepared({ data }),
      (error) => isCurrent && setPrepared({ error }),
    )
    return () => (isCurrent = false)
  }, [user, model])
  const context = {
    appURL: serverURL + path,
    collection,
    example: model.example,
    // Some unique keys, such as one vote per user, allow only one example at a time.
    cleansUp: model.settings.rules?.delete !== 'false',
  }
  return html`<${Dialog} drawer title="Use ${collection} in your code" close=${close}>
    <div class="field">
      <span><label for="snippet-user">Run as</label></span>
      <${EntityPicker} id="snippet-user" path=${path} collection="users" value=${choice}
        set=${setChoice} placeholder="Guest (search to select a user)" />
      <small>Selecting a user adds their access token, which is valid for one hour. In your
        ${' '}application, call <code>app.signIn(username, password)</code> instead.</small>
    </div>
    <${Tabs} label="Language" tabs=${tabs} selected=${tab} select=${setTab} />
    <${Loaded} of=${prepared}>${(data) => html`
      ${data.warnings.map((warning) => html`<p class="notice">${warning}</p>`)}
      <${Snippet} code=${generators[tab]({ ...context, ...data })} />`}<//>
    <p><a href="${serverURL}/docs/api?app=${path.slice(1)}">API reference</a></p>
  <//>`
}
