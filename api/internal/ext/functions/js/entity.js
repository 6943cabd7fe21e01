import { omitted, proxyTargets, send } from 'trellis:core'

// Like keys.Fold in the server, which maps each letter to one letter regardless of its context.
const fold = (name) =>
  name
    .replace(/\u0130/g, 'i')
    .replace(/\u03a3/g, '\u03c3')
    .toLowerCase()

// Accessing a property renames it to the code's spelling. The language itself looks up then and
// toJSON.
const trap = (operation) => (target, name) => {
  if (!(name in target) && typeof name === 'string' && name !== 'then' && name !== 'toJSON') {
    const matches = (key) => key.length === name.length && fold(key) === fold(name)
    const spelling = Object.getOwnPropertyNames(target).find(matches)
    if (spelling !== undefined) {
      Object.defineProperty(target, name, Object.getOwnPropertyDescriptor(target, spelling))
      delete target[spelling]
    }
  }
  return operation(target, name)
}

const ignoreCase = {
  get: trap(Reflect.get),
  has: trap(Reflect.has),
  deleteProperty: trap(Reflect.deleteProperty),
  getOwnPropertyDescriptor: trap(Reflect.getOwnPropertyDescriptor),
}

// These keys enclose those of a truncated entity. Only a copy, such as { ...post }, visits symbols.
const copyStart = Symbol()
const copyEnd = Symbol()

// Like ignoreCase, but loads the omitted properties of a truncated entity when they are first used.
// A copy loads no large values, so that they cannot fail a function that only returns it.
export function loadOnUse(truncated) {
  const used = new Set()
  let listed = false
  let copying = false
  const define = (target, name, value) =>
    Object.defineProperty(target, name, {
      value,
      writable: true,
      enumerable: true,
      configurable: true,
    })
  const load = (target, name) => {
    for (const value of send('property', { truncated, name })) define(target, name, value)
  }
  const loading = (kind) => (target, name) => {
    if (name === copyStart || name === copyEnd) copying = name === copyStart
    const mayBeMissing = !listed && typeof name === 'string' && name !== 'then' && name !== 'toJSON'
    if (mayBeMissing && !used.has(fold(name))) {
      used.add(fold(name))
      if (kind !== 'deleteProperty' && !ignoreCase.has(target, name)) load(target, name)
    }
    const result = ignoreCase[kind](target, name)
    if (result !== omitted || copying) return result
    load(target, name)
    return target[name]
  }
  return {
    ...Object.fromEntries(Object.keys(ignoreCase).map((kind) => [kind, loading(kind)])),
    ownKeys(target) {
      if (!listed)
        for (const [name, value = omitted] of send('property', { truncated, all: true }))
          if (!Object.hasOwn(target, name) && !used.has(fold(name))) define(target, name, value)
      listed = true
      return [copyStart, ...Reflect.ownKeys(target), copyEnd]
    },
  }
}

// Returns the form in which hooks, triggers and reads receive an entity, which may be null. The
// server ignores the case of top-level property names, so code that checks entity.approved must also
// see "Approved".
export function toEntity(properties, traps = ignoreCase) {
  if (!properties) return properties
  const entity = new Proxy(properties, traps)
  proxyTargets.set(entity, properties)
  return entity
}

const respelling = new Proxy(
  {},
  {
    get(inherited, name, entity) {
      if (name in inherited) return Reflect.get(inherited, name, entity)
      return getOwn(entity, name)
    },
  },
)
const getOwn = trap((entity, name) => (Object.hasOwn(entity, name) ? entity[name] : undefined))

// Like toEntity, but only reading a property ignores case. The result is much cheaper to copy,
// because only a missing name reaches the proxy.
export const toBulkEntity = (properties) => Object.setPrototypeOf(properties, respelling)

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
export const toChange = (change) => ({
  ...change,
  entity: toEntity(numbered(change.entity)),
  former: toEntity(numbered(change.former)),
})

// Returns the arguments of a call, which can be any JSON value. An object ignores case like an
// entity, because functions often store it.
export const toArguments = (args) =>
  typeof args === 'object' && !Array.isArray(args) ? toEntity(args) : args
