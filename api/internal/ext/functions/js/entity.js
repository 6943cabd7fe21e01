// Entities behave like plain objects. Only those that a read has truncated, or has not parsed yet,
// are proxies.
import { entityStates, omitted, parseJSON, send } from 'trellis:core'

// These keys enclose those of a truncated entity. Only a copy, such as { ...post }, visits symbols.
const copyStart = Symbol()
const copyEnd = Symbol()

// The language itself looks up then and toJSON.
const isPropertyName = (name) => typeof name === 'string' && name !== 'then' && name !== 'toJSON'

// Returns an entity that loads its omitted properties when they are first used. A copy loads no
// large values, so that they cannot fail a function that only returns it.
export function toTruncatedEntity(properties, truncated) {
  const used = new Set()
  let listed = false
  let copying = false
  const define = (name, value) =>
    Object.defineProperty(properties, name, {
      value,
      writable: true,
      enumerable: true,
      configurable: true,
    })
  const load = (name) => {
    for (const value of send('property', { truncated, name })) define(name, value)
  }
  const loading = (operation) => (_, name) => {
    if (name === copyStart || name === copyEnd) copying = name === copyStart
    if (!listed && isPropertyName(name) && !used.has(name)) {
      used.add(name)
      if (operation !== Reflect.deleteProperty && !(name in properties)) load(name)
    }
    const result = operation(properties, name)
    if (result !== omitted || copying) return result
    load(name)
    return properties[name]
  }
  // An assignment loads the property through getOwnPropertyDescriptor.
  const entity = new Proxy(properties, {
    get: loading(Reflect.get),
    has: loading(Reflect.has),
    deleteProperty: loading(Reflect.deleteProperty),
    getOwnPropertyDescriptor: loading(Reflect.getOwnPropertyDescriptor),
    preventExtensions() {
      this.ownKeys() // Nothing can be loaded later.
      for (const name of Object.keys(properties)) if (properties[name] === omitted) load(name)
      return Reflect.preventExtensions(properties)
    },
    ownKeys() {
      if (!Object.isExtensible(properties)) return Reflect.ownKeys(properties)
      if (!listed)
        for (const [name, value = omitted] of send('property', { truncated, all: true }))
          if (!Object.hasOwn(properties, name) && !used.has(name)) define(name, value)
      listed = true
      return [copyStart, ...Reflect.ownKeys(properties), copyEnd]
    },
  })
  entityStates.set(entity, { properties, text: null, encoded: false })
  return entity
}

// The engine copies the descriptor that a trap returns, so one object can serve all properties.
const sharedDescriptor = { value: null, writable: true, enumerable: true, configurable: true }

// The proxy handler and the state of an entity that is parsed on first use. The proxy's target is
// empty. It keeps the entity's text, which encode copies, until the code may have changed it.
class LazyEntity {
  constructor(text) {
    this.properties = null
    this.text = text
    this.encoded = false // whether encode has passed the properties to JSON.stringify
  }

  // Returns the properties for an operation that can change them.
  dropText() {
    this.properties ??= parseJSON(this.text)
    this.text = null
    return this.properties
  }

  // Moves the properties to the target, removes the traps, and returns the target. The language
  // allows some operations, such as freezing, only if the target has the properties.
  fill(target) {
    const former = this.dropText()
    this.properties = Object.defineProperties(target, Object.getOwnPropertyDescriptors(former))
    // If the caller is a toJSON method, JSON.stringify continues to read the former object.
    if (this.encoded)
      for (const name of Object.keys(former))
        Object.defineProperty(former, name, { get: () => target[name] })
    Object.setPrototypeOf(this, null)
    return target
  }

  get(target, name) {
    if (name in target)
      this.dropText() // An inherited getter can modify the properties.
    else if (!this.properties) {
      if (name === 'then' || name === 'toJSON') return undefined
      this.properties = parseJSON(this.text)
    }
    const value = this.properties[name]
    if (typeof value === 'object') this.text = null // The code can modify a nested value.
    return value
  }

  set(target, name, value, receiver) {
    const involvesPrototype = name in target || entityStates.get(receiver) !== this
    if (involvesPrototype) return Reflect.set(this.fill(target), name, value, receiver)
    this.dropText()[name] = value
    return true
  }

  has(_, name) {
    return Reflect.has(this.dropText(), name)
  }

  deleteProperty(_, name) {
    return Reflect.deleteProperty(this.dropText(), name)
  }

  ownKeys() {
    return Reflect.ownKeys(this.dropText())
  }

  getOwnPropertyDescriptor(_, name) {
    const properties = this.text ? this.dropText() : this.properties
    if (!Object.hasOwn(properties, name)) return undefined
    sharedDescriptor.value = properties[name]
    return sharedDescriptor
  }

  defineProperty(target, name, descriptor) {
    return Reflect.defineProperty(this.fill(target), name, descriptor)
  }

  preventExtensions(target) {
    return Reflect.preventExtensions(this.fill(target))
  }

  setPrototypeOf(target, prototype) {
    return Reflect.setPrototypeOf(this.fill(target), prototype)
  }
}

// Returns an entity for JSON text from appendLazy in lazy.go.
export function toLazyEntity(text) {
  const state = new LazyEntity(text)
  const entity = new Proxy({}, state)
  entityStates.set(entity, state)
  return entity
}

// The host sends an entity that still lacks sequence numbers as an array of the entity and their
// names and handles. Returns the entity. The numbers are not enumerable, because reading one makes
// the write conflict with concurrent creates.
export function numbered(value) {
  if (!Array.isArray(value)) return value
  const [entity, ...numbers] = value
  for (const [name, handle] of numbers.filter(([name]) => !Object.hasOwn(entity, name)))
    Object.defineProperty(entity, name, {
      configurable: true,
      get: () => send('number', handle),
      set(value) {
        Object.defineProperty(entity, name, { value, writable: true, enumerable: true })
      },
    })
  return entity
}

// Returns the argument of a hook or a trigger.
export const toChange = ({ entity, former }) => ({
  entity: numbered(entity),
  former: numbered(former),
})
