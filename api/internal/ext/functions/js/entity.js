import { Rejection, entityStates, omitted, parseJSON, send } from 'trellis:core'

// Like keys.Fold in the server, which maps each letter to one letter regardless of its context.
const fold = (name) =>
  name
    .replace(/\u0130/g, 'i')
    .replace(/\u03a3/g, '\u03c3')
    .toLowerCase()

// Accessing a property renames it to the code's spelling. The language itself looks up then and
// toJSON. If a property cannot be renamed, as in a frozen entity, the operation uses its spelling,
// except that a proxy must not return a descriptor for a name that such a target lacks.
const trap = (operation) => (target, name) => {
  if (!(name in target) && typeof name === 'string' && name !== 'then' && name !== 'toJSON') {
    const matches = (key) => key.length === name.length && fold(key) === fold(name)
    const spelling = Object.getOwnPropertyNames(target).find(matches)
    if (spelling !== undefined) {
      const descriptor = Object.getOwnPropertyDescriptor(target, spelling)
      if (!descriptor.configurable || !Reflect.defineProperty(target, name, descriptor))
        return operation(target, operation === Reflect.getOwnPropertyDescriptor ? name : spelling)
      delete target[spelling]
    }
  }
  return operation(target, name)
}

const spellingIn = trap((_, name) => name)

const ignoreCase = {
  get: trap(Reflect.get),
  set: (target, name, value, receiver) =>
    Reflect.set(target, spellingIn(target, name), value, receiver),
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
    set: ignoreCase.set, // It loads the property through getOwnPropertyDescriptor.
    preventExtensions(target) {
      this.ownKeys(target) // Nothing can be loaded later.
      for (const name of Object.keys(target)) if (target[name] === omitted) load(target, name)
      return Reflect.preventExtensions(target)
    },
    ownKeys(target) {
      if (!Object.isExtensible(target)) return Reflect.ownKeys(target)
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
  entityStates.set(entity, { properties, text: null, encoded: false })
  return entity
}

// The engine copies the descriptor that a trap returns, so one object can serve all properties.
const sharedDescriptor = { value: null, writable: true, enumerable: true, configurable: true }

// The proxy handler and the state of an entity that is parsed on first use. It behaves like
// ignoreCase, but the proxy's target is empty. It keeps the entity's text, which encode copies,
// until the code may have changed the entity.
class LazyEntity {
  constructor(text) {
    this.properties = null
    this.text = text
    this.encoded = false // whether encode has passed the properties to JSON.stringify
  }

  // Returns the properties for an operation that can change or rename them.
  dropText() {
    this.properties ??= parseJSON(this.text)
    this.text = null
    return this.properties
  }

  // Turns the entity into one like those of toEntity, and returns the target. The language allows
  // some operations, such as freezing, only if the target has the properties.
  fill(target) {
    const former = this.dropText()
    this.properties = Object.defineProperties(target, Object.getOwnPropertyDescriptors(former))
    // If the caller is a toJSON method, JSON.stringify continues to read the former object.
    if (this.encoded)
      for (const name of Object.keys(former))
        Object.defineProperty(former, name, { get: () => target[name] })
    Object.setPrototypeOf(this, ignoreCase)
    return target
  }

  get(target, name) {
    if (name in target)
      this.dropText() // An inherited getter can modify the properties.
    else if (!this.properties) {
      if (name === 'then' || name === 'toJSON') return undefined
      this.properties = parseJSON(this.text)
    }
    let value = this.properties[name]
    if (value === undefined) {
      value = ignoreCase.get(this.properties, name)
      if (value !== undefined) this.text = null // The property has been renamed.
    } else if (typeof value === 'object') this.text = null // The code can modify a nested value.
    return value
  }

  set(target, name, value, receiver) {
    const involvesPrototype = name in target || entityStates.get(receiver) !== this
    if (involvesPrototype) return Reflect.set(this.fill(target), name, value, receiver)
    this.has(target, name) // Renames another spelling.
    this.properties[name] = value
    return true
  }

  has(_, name) {
    return ignoreCase.has(this.dropText(), name)
  }

  deleteProperty(_, name) {
    return ignoreCase.deleteProperty(this.dropText(), name)
  }

  ownKeys() {
    return Reflect.ownKeys(this.dropText())
  }

  getOwnPropertyDescriptor(_, name) {
    const properties = this.text ? this.dropText() : this.properties
    if (!Object.hasOwn(properties, name))
      return ignoreCase.getOwnPropertyDescriptor(properties, name)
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

// Like toEntity, but takes JSON text from appendLazy in lazy.go.
export function toLazyEntity(text) {
  const state = new LazyEntity(text)
  const entity = new Proxy({}, state)
  entityStates.set(entity, state)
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

// Returns the argument of a hook or a trigger. convert returns the form of the new entity.
export const toChange = (change, convert = toEntity) => ({
  ...change,
  entity: convert(numbered(change.entity)),
  former: toEntity(numbered(change.former)),
})

// The rest of this file concerns input, which a caller controls and a function often stores. Queries
// ignore case at every depth, read "a.b" as a nested path, and look into arrays. Code that checks or
// removes a path must not miss a value that they would find there.

function rejectAmbiguous(name, problem) {
  const property = name.slice(0, 100)
  throw new Rejection('ambiguous_property', `Property "${property}" ${problem}`, { property })
}

// Maps each object of the input that the code has used to the result of inspect.
const inspected = new WeakMap()

// Returns the folded names that an object has had, and their problems. The first call also converts
// the object's values.
function inspect(object) {
  const known = inspected.get(object)
  if (known) return known
  const problems = new Map()
  const seen = new Set()
  inspected.set(object, { problems, seen })
  for (const key of Object.keys(object)) {
    const name = fold(key)
    const dot = name.indexOf('.')
    if (dot >= 0)
      problems.set(name.slice(0, dot), 'must not start a name with dots; use a nested object')
    if (seen.has(name))
      problems.set(
        name,
        'is repeated: property names are case-insensitive, so they must not differ only in case',
      )
    seen.add(name)
    if (typeof object[key] === 'object') object[key] = toNestedInput(object[key])
  }
  return inspected.get(object)
}

// Like ignoreCase, but applies to nested objects too, and rejects the use of an ambiguous name.
const inputTraps = {}
for (const [kind, operation] of Object.entries(ignoreCase))
  inputTraps[kind] = (target, name, value, receiver) => {
    if (typeof name !== 'string' || name === 'then' || name === 'toJSON')
      return operation(target, name, value, receiver)
    const { problems, seen } = inspect(target)
    if (problems.size === 0 && name in target) return operation(target, name, value, receiver)
    const folded = fold(name)
    if (problems.has(folded)) rejectAmbiguous(name, problems.get(folded))
    if (seen.has(folded)) return operation(target, name, value, receiver)
    // Searching for another spelling of each absent name would make loops over a map quadratic.
    if (kind !== 'set') return Reflect[kind](target, name)
    const isSet = Reflect.set(target, name, value, receiver)
    seen.add(folded)
    return isSet
  }

// Encoding a nested object bypasses its traps, so that a function can pass on what it has not used.
const nestedInputTraps = {
  ...inputTraps,
  get: (target, name) =>
    name === 'toJSON' && !(name in target) ? () => target : inputTraps.get(target, name),
}

// Using a name of an array would miss that name in its elements.
function checkNotInElements(array, name) {
  if (typeof name !== 'string' || name === 'length' || /^\d+$/.test(name)) return
  const hasName = (element) =>
    typeof element === 'object' && element && Object.hasOwn(element, name)
  if (array.some(hasName))
    rejectAmbiguous(name, 'must be in an object, not in the elements of an array')
}

// Returns a method of an array. Code that calls it means the method, but code that converts it or
// reads its properties, as in slot.at < '2027', expects data.
const guardMethod = (array, name) =>
  new Proxy(array[name], {
    get(method, key) {
      if (!['call', 'apply', 'bind'].includes(key)) checkNotInElements(array, name)
      return method[key]
    },
  })

const inputArrayTraps = {
  get(array, name) {
    const value = array[name]
    const isMethod = typeof value === 'function' && !Object.hasOwn(array, name)
    if (isMethod && name !== 'constructor') return guardMethod(array, name)
    if (!(name in array) && name !== 'then' && name !== 'toJSON') checkNotInElements(array, name)
    return value
  },
  getOwnPropertyDescriptor(array, name) {
    if (!Object.hasOwn(array, name)) checkNotInElements(array, name)
    return Reflect.getOwnPropertyDescriptor(array, name)
  },
  has(array, name) {
    if (name in array) return true
    checkNotInElements(array, name)
    return false
  },
  set(array, name, value) {
    checkNotInElements(array, name)
    return Reflect.set(array, name, value)
  },
  deleteProperty(array, name) {
    checkNotInElements(array, name)
    return Reflect.deleteProperty(array, name)
  },
}

// Converts an object, an array or null within the input.
function toNestedInput(value) {
  if (!Array.isArray(value)) return value && new Proxy(value, nestedInputTraps)
  let hasObjects = false
  for (let i = 0; i < value.length; i++) {
    if (typeof value[i] !== 'object') continue
    value[i] = toNestedInput(value[i])
    hasObjects = true
  }
  return hasObjects ? new Proxy(value, inputArrayTraps) : value
}

// Returns the form in which a function receives input, which can be any JSON value: the arguments
// of a call, or the new entity of a hook.
export function toInput(value) {
  if (typeof value !== 'object') return value
  return Array.isArray(value) ? toNestedInput(value) : toEntity(value, inputTraps)
}
