// The designer's form for one property.

import { isBuiltIn, stringify } from './api.js'
import { contentTypeSchema, fileLimits, fileProperty } from './datamodel.js'
import { html, useState, Dialog, Form } from './ui.js'
import { Check, Input, Select, Tiles, optionsOf } from './designfields.js'
import {
  currentUser,
  equal,
  hasName,
  keysOf,
  needsListing,
  onlyProtection,
  patch,
  propertyNames,
  protectionOf,
  referencesTo,
  supportsType,
  systemProperties,
  toggle,
  typeOf,
  types,
  unlessEmpty,
  usesOf,
  withOrder,
  withType,
  writeProperty,
} from './designmodel.js'
/** @import { Property } from './designmodel.js' */
/** @import { State } from './ui.js' */

const protectionTitles = {
  '': 'None: users can set and change it',
  immutable: 'Immutable: users set it only on creation',
  readOnly: 'Read-only: users cannot set it',
  hidden: 'Hidden: users cannot see or set it',
}

/** Returns the choices of the field Protection. */
function protectionsFor(config, collection, settings, property) {
  /** @type {Record<string, string>} */
  const titles = { ...protectionTitles }
  if (needsListing(config, collection, settings, property.name)) {
    titles[''] = 'Default: users cannot set it'
    titles.writable = 'Writable: users can set and change it'
  } else if (property.writable) titles.writable = protectionTitles['']
  if (collection === 'users' || collection === 'groups')
    titles.choices = 'Choice: users can change it, and rules may read it'
  if (property.stamp) titles[''] = 'Set by the server: users cannot change it'
  return titles
}

/**
 * Edits the property initial, and calls change with the resulting settings. A saved property cannot
 * be renamed, because that would not rename it in the stored entities.
 */
export function PropertyForm({ collection, config, settings, initial, isSaved, change, close }) {
  /** @type {State<Property>} */
  const [property, setProperty] = useState(initial)
  const set = (changes) => setProperty((old) => ({ ...old, ...changes }))
  const exists = hasName(propertyNames(settings), initial.name)
  const others = writeProperty(settings, { name: initial.name })
  const type = typeOf(property)
  const typed = supportsType(collection, property.name) && !property.hidden
  const isNameFixed = isSaved || (exists && usesOf(settings, initial.name).length > 0)
  const isFile = type === 'file'
  let offered = isBuiltIn(collection) ? patch(types, { file: undefined }) : types
  // A file has a fixed name, so changing the type to or from a file renames the property.
  if (isNameFixed) offered = isFile ? { file: types.file } : patch(offered, { file: undefined })
  const nameFor = (next) =>
    next === 'file' ? fileProperty : (!isFile && property.name) || (next === 'location' ? next : '')
  const setType = (next) =>
    next !== type &&
    set({
      name: nameFor(next),
      schema: withType(property.schema, next),
      references: next === 'reference' ? {} : undefined,
      sequences: next === 'sequence' ? {} : undefined,
    })
  const setReference = (references) => {
    const schema = references.list
      ? { ...withType(property.schema, 'array'), items: types.reference.schema }
      : withType(property.schema, 'reference')
    set(!references.list === !property.references.list ? { references } : { references, schema })
  }
  const submit = () => {
    const edited = normalize(property, typed)
    const order = propertyNames(settings).map((name) =>
      name === initial.name ? edited.name : name,
    )
    change(withOrder(applyProperty(settings, initial.name, edited, typed), [...order, edited.name]))
    close()
  }
  const dismiss = () =>
    (equal(property, initial) || confirm('Discard your changes to this property?')) && close()
  return html`<${Dialog} drawer title=${exists ? `Property ${initial.name}` : 'New property'} close=${dismiss}>
    <${Form} action=${submit} button="Done">
      <${Input} label="Name" name="name" required autofocus value=${property.name}
        disabled=${isNameFixed || isFile}
        hint=${isFile && 'An entity has one file, which this property describes.'}
        change=${(name = '') => set({ name })} />
      ${
        typed &&
        html`
        <${Tiles} label="Type" options=${offered} value=${type} change=${setType} />
        ${
          type === 'reference' &&
          html`<${Reference} config=${config} settings=${others}
          value=${property.references} change=${setReference} />`
        }
        ${
          type === 'sequence' &&
          html`<${Sequence} settings=${others}
          value=${property.sequences} change=${(sequences) => set({ sequences })} />`
        }
        <${Limits} key=${type} type=${type} schema=${property.schema} change=${(schema) => set({ schema })} />
        ${
          type !== 'sequence' &&
          html`<${Check} label="Required" name="required" hint="Rejects entities without a value."
          checked=${property.required} change=${(required) => set({ required })} />`
        }`
      }
      ${
        !(typed && (isFile || type === 'sequence')) &&
        html`
        <${InitialValue} property=${property} type=${typed ? type : 'any'} set=${set} />
        <${Select} label="Protection" name="protection"
          options=${protectionsFor(config, collection, settings, property)}
          hint="Administrators can always read and change the property."
          value=${protectionOf(property)} change=${(setting) => set(onlyProtection(setting))} />`
      }
      ${
        property.hidden &&
        supportsType(collection, property.name) &&
        html`<p class="notice">
        A hidden property has no type or constraints, because validation errors could reveal its value.</p>`
      }
      ${
        collection === 'users' &&
        html`<${Check} label="Public" name="public"
        hint="Part of the profile that other users, such as team members, can see."
        checked=${property.public} change=${(checked) => set({ public: checked })} />`
      }
      ${
        typed &&
        html`<details><summary>Advanced</summary>
        <${Input} kind="json" label="JSON Schema of this property" name="schema"
          hint="Accepts any keyword. The form keeps the keywords that it does not display."
          value=${property.schema} change=${(schema) => set({ schema })} />
      </details>`
      }
    <//>
  <//>`
}

/** Removes the parts of a property whose fields the form does not currently display. */
function normalize(property, typed) {
  const absent = !typed
    ? ['schema', 'required', 'references', 'sequences']
    : property.sequences
      ? ['required', 'defaults', 'stamp']
      : property.name === fileProperty
        ? ['defaults', 'stamp', 'readOnly', 'immutable']
        : []
  return patch(property, { name: property.name.trim(), ...optionsOf(absent, () => undefined) })
}

/** Returns settings in which property replaces oldName. Throws a SyntaxError if it is invalid. */
function applyProperty(settings, oldName, property, typed) {
  const { name, references, sequences } = property
  if (!name || (name !== oldName && name.includes('.')))
    throw new SyntaxError('the name must not be empty or contain a period.')
  if (name !== oldName) {
    settings = writeProperty(settings, { name: oldName })
    if (hasName(systemProperties, name))
      throw new SyntaxError(`“${name}” is set by the server. Choose another name.`)
    if (name === fileProperty && hasName(propertyNames(settings), name))
      throw new SyntaxError(
        'an entity can have only one file. Store others in a second collection.',
      )
    if (hasName(propertyNames(settings), name))
      throw new SyntaxError(`the property “${name}” already exists.`)
  }
  if (property.required && references?.onDelete === 'clear' && !references.list)
    throw new SyntaxError('a required reference cannot be cleared when its target is deleted.')
  if (sequences?.per)
    settings = patch(settings, { immutable: toggle(settings.immutable, sequences.per, true) })
  const next = writeProperty(settings, property)
  const isClosed = settings.schema?.additionalProperties === false
  const mustDeclare = typed && ((isClosed && !sequences) || (settings.schema && name !== oldName))
  if (hasName(propertyNames(next), name) && !mustDeclare) return next
  if (!typed) throw new SyntaxError('choose at least one setting for this property.')
  return writeProperty(settings, { ...property, schema: property.schema ?? {} })
}

const formats = {
  '': 'Any text',
  email: 'Email address',
  uri: 'URL',
  uuid: 'UUID',
  hostname: 'Host name',
  time: 'Time of day',
}
const itemTypes = optionsOf(
  [
    'any',
    'string',
    'number',
    'integer',
    'boolean',
    'choice',
    'date',
    'location',
    'object',
    'array',
  ],
  (type) => types[type].title,
)

/** Edits the JSON Schema keywords that apply to a type. */
function Limits({ type, schema, change }) {
  const bind = (name) => ({
    name,
    value: schema?.[name],
    change: (value) => change(patch(schema, { [name]: value })),
  })
  const range = (min, max, unit) => html`<div class="row">
    ${[
      [min, 'Minimum'],
      [max, 'Maximum'],
    ].map(
      ([name, label]) =>
        html`<${Input} kind="number" label=${label + unit} ...${unit && { min: 0, step: 1 }} ...${bind(name)} />`,
    )}
  </div>`
  switch (type) {
    case 'string':
      return html`${range('minLength', 'maxLength', ' length')}
        <div class="row">
          <${Select} label="Format" options=${formats} ...${bind('format')} />
          <${Input} label="Pattern (regular expression)" class="json" ...${bind('pattern')} />
        </div>`
    case 'number':
    case 'integer':
      return range('minimum', 'maximum', '')
    case 'date':
      return html`<${Select} label="Format" ...${bind('format')}
        options=${{ 'date-time': 'Date and time (2030-01-31T09:00:00Z)', date: 'Date only (2030-01-31)' }} />`
    case 'choice':
      return html`<${Choices} ...${bind('enum')} />`
    case 'file':
      return html`<${FileLimits} schema=${schema} change=${change} />`
    case 'location':
      return html`<p class="quiet">A latitude and a longitude, for queries with <code>within</code>.</p>`
    case 'array': {
      const items = bind('items')
      const itemType = typeOf({ schema: items.value })
      return html`${range('minItems', 'maxItems', ' number of items')}
        <fieldset><legend>Items</legend>
          <${Select} label="Type" name="items" options=${itemTypes} value=${itemType}
            change=${(next) => items.change(withType(items.value, next))} />
          <${Limits} key=${itemType} type=${itemType} schema=${items.value} change=${items.change} />
          <${Check} label="No duplicates" checked=${schema.uniqueItems}
            change=${(checked) => bind('uniqueItems').change(checked || undefined)} />
        </fieldset>`
    }
  }
  return null
}

/** Edits the content types and the size that the schema of a file allows. */
function FileLimits({ schema, change }) {
  const { contentTypes, maxBytes } = fileLimits(schema)
  const set = (name, keywords) => {
    const member = unlessEmpty(patch(schema?.properties?.[name], keywords))
    change(
      patch(schema, { properties: unlessEmpty(patch(schema?.properties, { [name]: member })) }),
    )
  }
  const setTypes = (list) =>
    set('content-type', {
      enum: undefined,
      pattern: undefined,
      ...(list && contentTypeSchema(list)),
    })
  return html`<${Input} kind="list" label="Allowed content types" name="contentTypes"
      placeholder="image/*, application/pdf" hint="Separate the types with commas."
      pattern="[^,]+/[^,]+(,[^,]+/[^,]+)*" value=${contentTypes} change=${setTypes} />
    <${Input} kind="number" label="Maximum size in bytes" name="maxBytes" min="1" step="1"
      value=${maxBytes} change=${(maximum) => set('content-length', { maximum })} />`
}

/** Edits an enum, as JSON if a comma-separated list cannot represent its values. */
function Choices({ value, change }) {
  const plain = value.every(
    (item) => typeof item === 'string' && /^[^,\s]([^,]*[^,\s])?$/.test(item),
  )
  return html`<${Input} kind=${plain ? 'list' : 'json'} label="Choices" name="enum" required
    placeholder="open, closed" hint=${plain ? 'Separate the values with commas.' : 'A JSON array.'}
    value=${value.length ? value : undefined} change=${(list = []) => change(list)} />`
}

/** Edits a reference. The settings contain the collection's other properties. */
function Reference({ config, settings, value, change }) {
  const set = (changes) => change(patch(value, changes))
  const teams = referencesTo(settings, 'groups').filter((name) => !settings.references[name].list)
  const shared = (target) =>
    !target || isBuiltIn(target)
      ? []
      : propertyNames(settings).filter((name) =>
          hasName(propertyNames(config.collections[target]), name),
        )
  const cascades = (target) =>
    Object.values(config.collections[target]?.references ?? {}).some(
      (r) => r.onDelete === 'cascade',
    )
  const setTarget = (collection) => {
    const team = teams.find((name) => hasName(shared(collection), name))
    const onDelete =
      collection === 'users' ? 'clear' : cascades(collection) ? 'cascade' : 'restrict'
    change(patch({}, { collection, list: value.list, onDelete, match: team && [team] }))
  }
  const targets = {
    '': 'Choose a collection …',
    ...optionsOf(keysOf(config.collections).filter((name) => !isBuiltIn(name))),
    users: 'users',
    groups: 'groups (teams)',
  }
  const actions = {
    restrict: 'Prevent the deletion (restrict)',
    cascade: 'Also delete this entity (cascade)',
    clear: value.list ? 'Remove it from the list (clear)' : 'Remove this property (clear)',
  }
  const matchable = [...new Set([...shared(value.collection), ...(value.match ?? [])])]
  return html`<div class="row">
      <${Select} label="Refers to" name="collection" required options=${targets} value=${value.collection} change=${setTarget} />
      <${Select} label="When the target is deleted" name="onDelete" options=${actions}
        value=${value.onDelete ?? 'restrict'} change=${(onDelete) => set({ onDelete })} />
    </div>
    <${Check} label="List of references" name="list" hint="The property holds an array of UUIDs."
      checked=${value.list} change=${(list) => set({ list: list || undefined })} />
    ${
      value.collection === 'users' &&
      teams.length > 0 &&
      html`<${Select} label="Allowed users" name="memberOf"
      options=${{ '': 'Any user', ...optionsOf(teams, (name) => `Only members of this entity’s ${name}`) }}
      value=${value.memberOf} change=${(memberOf) => set({ memberOf })} />`
    }
    ${matchable.map(
      (name) => html`<${Check} label="The target must have the same ${name}"
      checked=${hasName(value.match, name)} disabled=${value.match?.length >= 2 && !hasName(value.match, name)}
      change=${(checked) => set({ match: toggle(value.match, name, checked) })} />`,
    )}`
}

function Sequence({ settings, value, change }) {
  const scopes = keysOf(settings.references).filter(
    (name) => settings.references[name].onDelete !== 'clear' && !settings.references[name].list,
  )
  return html`<${Select} label="Number new entities 1, 2, 3 …" name="per"
    options=${{ '': 'Across the collection', ...optionsOf(scopes, (name) => `Separately for each ${name}`) }}
    hint=${
      value.per
        ? `Every new entity then needs ${value.per}, which becomes immutable.`
        : 'You can also count separately for any reference that you have added, such as a project.'
    }
    value=${value.per} change=${(per) => change(patch(value, { per }))} />`
}

/** Edits the default value or the stamp of a property, which exclude each other. */
function InitialValue({ property, type, set }) {
  const [source, setSource] = useState(
    property.stamp === currentUser
      ? 'user'
      : ['stamp', 'defaults'].find((key) => property[key] !== undefined),
  )
  const value = property[source]
  const select = (next) => {
    setSource(next)
    set({
      defaults: next === 'defaults' ? value : undefined,
      stamp: { user: currentUser, stamp: value }[next],
    })
  }
  const sources = {
    '': 'None',
    defaults: 'A default value, if the client sends none',
    user: 'The user who creates the entity (stamp)',
    stamp: 'A fixed value (stamp)',
  }
  return html`<${Select} label="Initial value" name="source" options=${sources} value=${source} change=${select}
      hint=${source && source !== 'defaults' && 'The server sets a stamp when a user creates an entity. Users cannot change it.'} />
    ${
      source &&
      source !== 'user' &&
      html`<${TypedValue} key=${type} type=${type} schema=${property.schema}
      value=${value} change=${(next) => set({ [source]: next })} />`
    }`
}

/** A required input for a value of the given type. */
function TypedValue({ type, schema, value, change }) {
  const [untypedKind, setUntypedKind] = useState(
    typeof (value ?? '') === 'string' ? 'text' : 'json',
  )
  const field = { label: 'Value', name: 'value', required: true }
  const choices = { choice: schema?.enum, boolean: [true, false] }[type]
  if (choices) {
    const titles = choices.map((choice, i) => [
      '#' + i,
      typeof choice === 'string' ? choice : stringify(choice),
    ])
    const index = choices.findIndex((choice) => equal(choice, value))
    return html`<${Select} ...${field} options=${{ '': 'Choose …', ...Object.fromEntries(titles) }}
      value=${index < 0 ? '' : '#' + index} change=${(key) => change(choices[key?.slice(1)])} />`
  }
  const kind =
    {
      number: 'number',
      integer: 'number',
      array: 'json',
      object: 'json',
      location: 'json',
      any: untypedKind,
    }[type] ?? 'text'
  // A value that remains from another type must be entered again.
  const usable = kind === 'json' || (kind === 'text') === (typeof value === 'string')
  return html`<${Input} ...${field} kind=${kind} hint=${kind === 'json' && 'As JSON.'}
      value=${usable ? value : undefined} change=${change} />
    ${
      type === 'any' &&
      html`<${Check} label="Enter JSON, such as a number or a boolean, instead of text"
      checked=${kind === 'json'} change=${(checked) => setUntypedKind(checked ? 'json' : 'text')} />`
    }`
}
