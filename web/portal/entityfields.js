// The inputs of the entity form, and the errors that belong to them.

import { parse, stringify } from './api.js'
import { coordinateNames, isDate, isUUID, own, typeOf } from './datamodel.js'
import { EntityPicker } from './entitypicker.js'
import { html, size, useState, Icon } from './ui.js'
/** @import { State } from './ui.js' */

/** Input that cannot be converted to a value. It stays in the draft, and prevents saving. */
class InvalidInput {
  constructor(text, message) {
    this.text = text
    this.message = message
  }
  toJSON() {
    return this.text
  }
}

export const isEmpty = (value) => value === undefined || value === null || value === ''

/** Returns the errors that can be found without the server, keyed by property name. */
export function validate(draft, stored, fields) {
  /** @type {Record<string, string>} */
  const errors = {}
  for (const { name, required, target, list, initial } of fields.values()) {
    const value = own(draft, name)
    if (isEmpty(value)) {
      if (required && (stored.uuid || initial === undefined)) errors[name] = 'Enter a value.'
    } else if (target && stringify(value) !== stringify(stored[name])) {
      if (list && !(Array.isArray(value) && value.every(isUUID)))
        errors[name] = `Enter an array with the UUIDs of entities in ${target}.`
      if (!list && !isUUID(value))
        errors[name] = `Select an entity in ${target}, or paste its UUID.`
    }
  }
  for (const [name, value] of Object.entries(draft))
    if (value instanceof InvalidInput) errors[name] = value.message
  return errors
}

/** Returns the error for a chosen file, if any. Only the server can detect its content type. */
export function validateFile(file, attached, field) {
  if (field?.required && !file && !attached) return 'Choose a file.'
  if (file?.size > field?.maxBytes) return `Must be at most ${size(field.maxBytes)}.`
}

const boundMessages = {
  minLength: 'Must have at least # characters.',
  maxLength: 'Must have at most # characters.',
  minimum: 'Must be at least #.',
  maximum: 'Must be at most #.',
}

/** Assigns an error response to the given properties that it mentions. */
export function attribute({ status, message }, names) {
  if (status !== 400) return {}
  const mentioned = /(?:^property|property named) (\S+)|unique key \((.*)\)/.exec(message)
  const listed = (mentioned?.[1] ?? mentioned?.[2])?.split(', ') ?? []
  /** @type {Record<string, string>} */
  const errors = {}
  for (const name of names) {
    if (message.startsWith(name + ': ')) {
      const detail = message.slice(name.length + 2)
      const [, keyword, bound] = /^(\w+): got .*, want (.*)$/.exec(detail) ?? []
      errors[name] = boundMessages[keyword]?.replace('#', bound) ?? detail
    } else if (listed.includes(name) || message.startsWith(name + '.')) errors[name] = message
  }
  return errors
}

/**
 * Renders an input for each field and for each other property of the draft. example supplies the
 * types of empty properties, and change is called with the name and new value of a property.
 */
export function Properties({ path, fields, example, draft, errors, closed, change }) {
  const inSchema = [...fields.keys()].filter((name) => fields.get(name).inSchema)
  /** @type {State<string[]>} */
  const [names, setNames] = useState(() => [
    ...new Set([...inSchema, ...Object.keys(draft), ...fields.keys()]),
  ])
  const add = (name, value) => {
    setNames([...names, name])
    change(name, value)
  }
  const remove = (name) => {
    setNames(names.filter((other) => other !== name))
    change(name, undefined)
  }
  return html`${names.map(
    (name) => html`<${Property} key=${name} path=${path} value=${own(draft, name)}
      field=${fields.get(name) ?? { name, schema: {} }} example=${own(example, name)}
      error=${own(errors, name)} set=${(value) => change(name, value)}
      remove=${!fields.has(name) && (() => remove(name))} />`,
  )}
    ${!closed && html`<${AddProperty} names=${names} add=${add} />`}`
}

const initialValues = { string: '', number: 0, boolean: false, JSON: {} }

function AddProperty({ names, add }) {
  const submit = (e) => {
    e.preventDefault()
    const [input, type] = e.target.closest('fieldset').elements
    const name = input.value.trim()
    const isTaken = names.includes(name) || /^(uuid|type|created|modified|metadata)$/.test(name)
    input.setCustomValidity(isTaken ? 'This property already exists.' : name ? '' : 'Enter a name.')
    if (!input.reportValidity()) return
    add(name, initialValues[type.value])
    input.value = ''
  }
  return html`<fieldset class="add"><legend>Add property</legend>
    <input aria-label="Name" placeholder="name" onInput=${(e) => e.target.setCustomValidity('')}
      onKeyDown=${(e) => e.key === 'Enter' && submit(e)} />
    <select aria-label="Type">
      ${Object.keys(initialValues).map((type) => html`<option>${type}</option>`)}
    </select>
    <button type="button" onClick=${submit}>Add</button>
  </fieldset>`
}

/** Returns the input component and the icon for a field that initially has the given value. */
function controlFor({ name, type, schema, target }, value, example) {
  const expected = type?.replace('integer', 'number')
  const actual = typeOf(value) ?? expected ?? typeOf(example) ?? 'string'
  if (schema.enum) return [Choice, 'list']
  // Only the JSON input can both display and correct a value of the wrong type.
  if (expected && actual !== expected) return [JSONInput, 'braces']
  if (isLocation(value ?? undefined, schema, example)) return [LocationInput, 'map-pin']
  if (actual === 'boolean') return [Checkbox, 'toggle-left']
  if (actual === 'number') return [NumberInput, 'hash']
  if (actual !== 'string') return [JSONInput, 'braces']
  if (target) return [Reference, target === 'users' ? 'user' : 'link']
  const format = isDate(value) && (value.length === 10 ? 'date' : 'date-time')
  if (/^date(-time)?$/.test(schema.format) && (!value || format === schema.format))
    return [DateInput, 'calendar']
  const isLong =
    schema.maxLength > 500 ||
    /^(body|content|description|notes?|text)$/.test(name) ||
    /\n|^.{81}/.test(value ?? '')
  return [isLong ? LongText : Text, schema.format === 'email' ? 'mail' : 'type']
}

/** Reports whether LocationInput can display the whole value, and any member that it needs. */
function isLocation(value, { properties = {} }, example) {
  if (value !== undefined && typeOf(value) !== 'object') return false
  const shapes = [value, properties].filter((shape) => Object.keys(shape ?? {}).length)
  const members = Object.assign(
    {},
    ...(shapes.length ? shapes : [coordinateNames(example) && example]),
  )
  return (
    !!coordinateNames(members) &&
    Object.keys(members).length === 2 &&
    Object.values(value ?? {}).every(Number.isFinite)
  )
}

/** The label, input, hint and error of one property. */
function Property({ path, field, value, example, error, set, remove }) {
  const { name, schema, required } = field
  // Keep the same control while the user types.
  const [[Control, icon]] = useState(() => controlFor(field, value, example))
  const [generation, setGeneration] = useState(0)
  const clear = () => {
    set(undefined)
    setGeneration(generation + 1)
  }
  const id = 'property-' + encodeURIComponent(name)
  const hint =
    schema.description ??
    (field.sequence ? 'Assigned automatically if empty at creation.' : undefined) ??
    (field.stamped && 'Set automatically only when a user creates the entity.')
  const input = {
    id,
    'aria-required': required,
    'aria-invalid': !!error,
    'aria-describedby': id + '-note',
  }
  const action = remove ? 'Remove' : 'Clear'
  return html`<div class="property">
    <label for=${id}><${Icon} name=${icon} /><span>${name}</span>${required && html`<small>required</small>`}</label>
    <${Control} key=${generation} value=${value ?? undefined} ...${{ path, field, set, input }} />
    ${
      (remove || (!required && !isEmpty(value))) &&
      html`<button type="button" class="plain" title=${action} aria-label="${action} ${name}"
        onClick=${remove || clear}><${Icon} name="x" /></button>`
    }
    <small id="${id}-note" class=${error ? 'bad' : ''} aria-live="polite">${error ?? hint}</small>
  </div>`
}

function Text({ field, value = '', set, input }) {
  const isPassword = field.name === 'password'
  return html`<input ...${input} type=${isPassword ? 'password' : 'text'}
    autocomplete=${isPassword ? 'new-password' : 'off'}
    inputmode=${{ email: 'email', uri: 'url' }[field.schema.format]}
    value=${value} onInput=${(e) => set(e.target.value)} />`
}

const LongText = ({ value = '', set, input }) =>
  html`<textarea ...${input} rows="4" value=${value} onInput=${(e) => set(e.target.value)} />`

const Checkbox = ({ value, set, input }) =>
  html`<span><input ...${input} type="checkbox" checked=${!!value}
    onChange=${(e) => set(e.target.checked)} /> <small>${String(value ?? 'not set')}</small></span>`

const Reference = ({ path, field, value, set, input }) =>
  html`<${EntityPicker} collection=${field.target} ...${{ path, value, set, ...input }} />`

/** Selects a value of an enum. A stored value that the enum lacks is also listed. */
function Choice({ field, value, set, input }) {
  const values = [...field.schema.enum, value].filter((choice) => !isEmpty(choice))
  const choices = new Map(values.map((choice) => [stringify(choice), choice]))
  return html`<select ...${input} value=${stringify(value) ?? ''}
      onChange=${(e) => set(choices.get(e.target.value))}>
    <option value="">Not set</option>
    ${[...choices].map(
      ([key, choice]) =>
        html`<option value=${key}>${typeof choice === 'string' ? choice : key}</option>`,
    )}
  </select>`
}

/** Edits a date, or a timestamp in local time. */
function DateInput({ field, value, set, input }) {
  const hasTime = field.schema.format === 'date-time'
  /** @type {State<string>} */
  const [initial] = useState(() => {
    if (!value || !hasTime) return value
    const time = new Date(value)
    return new Date(+time - time.getTimezoneOffset() * 60_000).toISOString().slice(0, 19)
  })
  const update = ({ target: { value, validity } }) => {
    if (!validity.valid) set(new InvalidInput(value, 'Enter a complete date.'))
    else set(value && hasTime ? new Date(value).toISOString() : value)
  }
  // An incomplete date causes no input event.
  const check = (e) => (e.target.validity.badInput || value instanceof InvalidInput) && update(e)
  return html`<input ...${input} type=${hasTime ? 'datetime-local' : 'date'} step="any"
    max=${hasTime ? '9999-12-31T23:59' : '9999-12-31'} defaultValue=${initial}
    onInput=${update} onKeyUp=${check} onBlur=${check} />`
}

/** Edits a latitude and a longitude. Either input also accepts a pasted pair, as maps copy it. */
function LocationInput({ field, value, set, input }) {
  /** @type {State<string[]>} */
  const [names] = useState(
    coordinateNames(value) ?? coordinateNames(field.schema.properties) ?? ['latitude', 'longitude'],
  )
  const [texts, setTexts] = useState(names.map((name) => String(value?.[name] ?? '')))
  const update = (i, { target: { value: text }, inputType }) => {
    const pasted = inputType !== 'insertText'
    const next =
      /^\s*(-?\d+\.\d+)\s*,\s*(-?\d+\.\d+)\s*$/.exec(pasted ? text : '')?.slice(1) ??
      texts.with(i, text)
    setTexts(next)
    const [latitude, longitude] = next.map((part) => (part.trim() ? Number(part) : NaN))
    const message = 'Enter a latitude from -90 to 90, and a longitude from -180 to 180.'
    if (Math.abs(latitude) <= 90 && Math.abs(longitude) <= 180)
      set({ [names[0]]: latitude, [names[1]]: longitude })
    else set(next.join('').trim() ? new InvalidInput(next.join(', '), message) : undefined)
  }
  return html`<div class="coordinates">${['Latitude', 'Longitude'].map(
    (title, i) => html`<label><small>${title}</small>
      <input ...${input} id=${i ? undefined : input.id} aria-label="${title} of ${field.name}"
        class="json" autocomplete="off" value=${texts[i]} onInput=${(e) => update(i, e)} />
    </label>`,
  )}</div>`
}

/** Chooses the entity's file. field describes its limits, and attached is the stored file. */
export function FileInput({ field, attached, error, choose }) {
  const { required, contentTypes, maxBytes } = field ?? {}
  const limits = [contentTypes?.join(', '), maxBytes && `at most ${size(maxBytes)}`]
  const note =
    contentTypes && error?.includes('content-type')
      ? `The content must be of type ${contentTypes.join(' or ')}.`
      : (error ?? limits.filter(Boolean).join(' · '))
  return html`<div class="property">
    <label for="attachment"><${Icon} name="paperclip" />
      <span>${attached ? `Replace ${attached.filename ?? 'the file'}` : 'Attach a file'}</span>
      ${required && !attached && html`<small>required</small>`}</label>
    <input id="attachment" type="file" name="attachment" accept=${contentTypes?.join()}
      aria-invalid=${!!error} aria-describedby="attachment-note" onChange=${(e) => choose(e.target.files[0])} />
    <small id="attachment-note" class=${error ? 'bad' : ''} aria-live="polite">${note}</small>
  </div>`
}

/**
 * Returns the attributes of an input that edits a value as JSON text, which preserves the precision
 * of numbers. message is the error for text that is malformed or lacks the optional type.
 */
function useJSONText({ value, set, input }, message, type) {
  const [text, setText] = useState(
    () => stringify(value, stringify(value)?.length > 60 ? 2 : 0) ?? '',
  )
  const convert = (text) => {
    try {
      const parsed = parse(' ' + text)
      if (!type || typeOf(parsed) === type) return parsed
    } catch {}
    return new InvalidInput(text, message)
  }
  const onInput = ({ target }) => {
    setText(target.value)
    set(target.value.trim() ? convert(target.value) : undefined)
  }
  return { ...input, class: 'json', spellcheck: false, autocomplete: 'off', value: text, onInput }
}

const NumberInput = (props) =>
  html`<input ...${useJSONText(props, 'Enter a number, such as 42.', 'number')} />`

function JSONInput(props) {
  const example = props.field.type === 'array' ? '["a", "b"]' : '{"key": "value"}'
  const input = useJSONText(props, `Enter valid JSON, such as ${example}.`)
  const rows = Math.min(12, input.value.split('\n').length)
  return html`<textarea ...${input} rows=${rows} placeholder=${example} />`
}
