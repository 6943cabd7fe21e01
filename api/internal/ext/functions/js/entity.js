// Entities are plain objects, except for those that a read has truncated, which are proxies.
import { loadedProperties, omitted, send } from 'trellis:core'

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
  loadedProperties.set(entity, properties)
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
