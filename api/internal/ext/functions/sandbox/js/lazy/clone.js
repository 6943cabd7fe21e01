// structuredClone. It reads through proxies, because truncated entities are proxies.

const errorTypes = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError]
const kindOf = (value) => Object.prototype.toString.call(value).slice(8, -1)

function reject(message) {
  throw new DOMException(message, 'DataCloneError')
}

// Returns a copy of an object without its children.
function shallowCopy(value, clone) {
  if (Array.isArray(value)) return new Array(value.length)
  const kind = kindOf(value)
  if (kind === 'Object') return {}
  if (value instanceof Map) return new Map()
  if (value instanceof Set) return new Set()
  if (value instanceof Date) return new Date(value)
  if (value instanceof RegExp) return new RegExp(value)
  if (value instanceof DOMException) return new DOMException(value.message, value.name)
  if (value instanceof Error)
    return new (errorTypes.find((type) => type.name === value.name) ?? Error)(value.message)
  if (value instanceof ArrayBuffer && !value.detached) {
    const { byteLength, resizable, maxByteLength } = value
    const copy = new ArrayBuffer(byteLength, resizable ? { maxByteLength } : {})
    bytesOf(copy).set(bytesOf(value))
    return copy
  }
  if (ArrayBuffer.isView(value))
    return new globalThis[kind](
      clone(value.buffer),
      value.byteOffset,
      value.length ?? value.byteLength,
    )
  if (['Boolean', 'Number', 'String', 'BigInt'].includes(kind)) return Object(value.valueOf())
  if (typeof value !== 'object' || kind in globalThis || /(Gen|It)erator/.test(kind))
    reject(`Cannot clone a value of type ${kind}: convert it to plain data first`)
  return {}
}

function structuredClone(root, options) {
  const copies = new Map()
  const transfer = [...(options?.transfer ?? [])]
  if (new Set(transfer).size < transfer.length) reject('transfer must not contain duplicates')
  for (const item of transfer)
    if (kindOf(item) === 'MessagePort') copies.set(item, item)
    else if (!(item instanceof ArrayBuffer) || item.detached)
      reject('transfer must contain only attached ArrayBuffers and MessagePorts')

  function clone(value) {
    if (Object(value) !== value && typeof value !== 'symbol') return value
    if (copies.has(value)) return copies.get(value)
    let prototype = value
    while (prototype && !cloners.has(prototype)) prototype = Object.getPrototypeOf(prototype)
    const copy = (cloners.get(prototype) ?? shallowCopy)(value, clone)
    copies.set(value, copy)
    // An assignment would change the prototype if the key were __proto__.
    const define = (key, enumerable) =>
      Object.defineProperty(copy, key, {
        value: clone(value[key]),
        enumerable,
        writable: true,
        configurable: true,
      })
    if (Array.isArray(copy) || Object.getPrototypeOf(copy) === Object.prototype)
      for (const key of Object.keys(value)) define(key, true)
    else if (copy instanceof Map) for (const [k, v] of [...value]) copy.set(clone(k), clone(v))
    else if (copy instanceof Set) for (const item of [...value]) copy.add(clone(item))
    else if (copy instanceof Error)
      for (const key of ['stack', 'cause']) if (key in value) define(key, false)
    return copy
  }

  const result = clone(root)
  for (const item of transfer) item.transfer?.(0)
  return result
}

return { structuredClone }
