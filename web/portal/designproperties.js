// The designer's list of properties.

import { stringify } from './api.js'
import { fileLimits } from './datamodel.js'
import { html, size, useState, Badge, Card, Empty, Icon } from './ui.js'
import { Check, IconButton, Problem } from './designfields.js'
import { PropertyForm } from './designproperty.js'
import {
  currentUser,
  hasName,
  patch,
  propertyNames,
  protectionOf,
  readProperty,
  supportsType,
  typeOf,
  types,
  usesOf,
  writeProperty,
} from './designmodel.js'
/** @import { Property } from './designmodel.js' */
/** @import { State } from './ui.js' */

/** Lists and edits the properties. sample maps the properties of stored entities to a value. */
export function Properties({ collection, config, settings, stored, sample, change, problem }) {
  /** @type {State<Property>} */
  const [editing, setEditing] = useState()
  const names = propertyNames(settings)
  const isUsers = collection === 'users'
  const undeclared = Object.keys(sample).filter((name) => !hasName(names, name))
  const add = (name, value) => {
    const type = Array.isArray(value) ? 'array' : JSON.isRawJSON?.(value) ? 'number' : typeof value
    const isLocation = [value?.latitude, value?.longitude].every(Number.isFinite)
    setEditing({ name, schema: types[isLocation ? 'location' : type].schema })
  }
  const description = isUsers
    ? 'Sign-ups and changes of a profile are validated against these properties. Status properties, such as activated, do not have types.'
    : supportsType(collection)
      ? 'Every write is validated against these properties. The server adds uuid, type, created and modified.'
      : 'Set defaults, protection and visibility. This collection does not have types.'
  return html`<${Card} title="Properties" description=${description}
      actions=${html`<button onClick=${() => add('', '')}><${Icon} name="plus" />Add property</button>`}>
    ${
      !names.length &&
      html`<${Empty} icon="columns-3" title="No properties defined">
      Entities can have any properties. Define one to constrain or protect it.<//>`
    }
    <ul class="design-list">${names.map(
      (name) => html`<${PropertyRow} key=${name}
      name=${name} settings=${settings} problem=${problem} edit=${setEditing} change=${change} />`,
    )}</ul>
    ${
      undeclared.length > 0 &&
      html`<div class="actions">
      <span class="quiet">Found in stored entities:</span>
      ${undeclared.map(
        (name) => html`<button title="Define ${name}" onClick=${() => add(name, sample[name])}>
        <${Icon} name="plus" />${name}</button>`,
      )}
    </div>`
    }
    ${
      settings.schema &&
      html`<${Check} label="Reject properties that are not listed here" name="closed"
      hint=${isUsers && 'Sign-ups need picture, which the server sets, and a property for each sign-in provider.'}
      checked=${settings.schema.additionalProperties === false}
      change=${(closed) => change(withClosedSchema(collection, settings, closed))} />`
    }
    ${
      editing &&
      html`<${PropertyForm} ...${{ collection, config, settings, change }} initial=${editing}
      isSaved=${hasName(propertyNames(stored), editing.name) && hasName(names, editing.name)} close=${() => setEditing()} />`
    }
  <//>`
}

/** Sets additionalProperties. A closed schema must also declare references and untyped properties. */
function withClosedSchema(collection, settings, closed) {
  const addedOnSignUp = collection === 'users' ? ['picture'] : []
  for (const name of closed ? [...propertyNames(settings), ...addedOnSignUp] : []) {
    const property = readProperty(settings, name)
    if (supportsType(collection, name) && !property.hidden && !property.sequences)
      settings = writeProperty(settings, { ...property, schema: property.schema ?? {} })
  }
  return {
    ...settings,
    schema: patch(settings.schema, { additionalProperties: closed ? false : undefined }),
  }
}

const protectionLabels = {
  hidden: 'Hidden',
  readOnly: 'Read-only',
  immutable: 'Immutable',
  choices: 'Choice',
  writable: 'Writable',
}

function PropertyRow({ name, settings, edit, change, problem }) {
  const [blocked, setBlocked] = useState(false)
  const property = readProperty(settings, name)
  const protection = protectionLabels[protectionOf(property)]
  const uses = usesOf(settings, name)
  const remove = () => (uses.length ? setBlocked(true) : change(writeProperty(settings, { name })))
  return html`<li>
    <button class="design-property" title="Edit ${name}" onClick=${() => edit(property)}>
      <b><${Icon} name=${types[typeOf(property)].icon} /> ${name}</b>
      <span class="quiet">${summarize(property)}</span>
      ${property.required && html`<${Badge} tone="good">Required<//>`}
      ${protection && html`<${Badge} tone="warn">${protection}<//>`}
      ${property.public && html`<${Badge}>Public<//>`}
    </button>
    <${IconButton} icon="trash-2" label="Remove ${name}" onClick=${remove} />
    <${Problem} of=${problem} at=${name} />
    ${
      blocked &&
      uses.length > 0 &&
      html`<p class="problem" role="alert">
      First remove ${name} from ${new Intl.ListFormat('en').format(uses)}.</p>`
    }
  </li>`
}

/** Describes a property's type and constraints in one line. */
function summarize(property) {
  const { references, sequences, stamp, defaults } = property
  const schema = property.schema ?? {}
  const type = typeOf(property)
  const { contentTypes, maxBytes } = fileLimits(type === 'file' && schema)
  const range = (min, max, unit) => [
    min !== undefined && `at least ${stringify(min)}${unit}`,
    max !== undefined && `at most ${stringify(max)}${unit}`,
  ]
  return [
    references
      ? `${references.list ? 'References' : 'Reference'} to ${references.collection}`
      : types[type].title,
    type === 'choice' &&
      schema.enum.map((v) => (typeof v === 'string' ? v : stringify(v))).join(', '),
    schema.items && `${types[typeOf({ schema: schema.items })].title.toLowerCase()} items`,
    schema.format,
    contentTypes?.join(', '),
    maxBytes && `at most ${size(maxBytes)}`,
    ...range(schema.minLength, schema.maxLength, ' characters'),
    ...range(schema.minimum, schema.maximum, ''),
    ...range(schema.minItems, schema.maxItems, ' items'),
    references && `${references.onDelete ?? 'restrict'} on delete`,
    references?.match && `same ${references.match.join(' and ')}`,
    references?.memberOf && `member of ${references.memberOf}`,
    sequences?.per && `per ${sequences.per}`,
    defaults !== undefined && `default ${stringify(defaults)}`,
    stamp !== undefined && `set to ${stamp === currentUser ? 'the creator' : stringify(stamp)}`,
  ]
    .filter(Boolean)
    .join(' · ')
}
