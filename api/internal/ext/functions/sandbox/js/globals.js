// Every run restores the snapshot, so the modules in the directory lazy enter it only if needed.

// Maps each module to its globals. A word that starts with a dot is only a hint for preload.
const lazyGlobals = {
  blob: 'Blob File',
  clone: 'structuredClone',
  encoding: 'TextEncoder TextDecoder',
  events:
    'Event EventTarget CustomEvent ErrorEvent MessageEvent PromiseRejectionEvent AbortController AbortSignal',
  form: 'FormData .formData',
  http: 'fetch Headers Request Response',
  loop: 'setTimeout clearTimeout setInterval clearInterval',
  scope: 'navigator performance Performance reportError MessageChannel MessagePort',
  streams:
    'ReadableStream ReadableStreamDefaultReader ReadableStreamDefaultController ' +
    'ReadableStreamBYOBReader ReadableStreamBYOBRequest ReadableByteStreamController ' +
    'WritableStream WritableStreamDefaultWriter WritableStreamDefaultController ' +
    'TransformStream TransformStreamDefaultController ByteLengthQueuingStrategy ' +
    'CountQueuingStrategy .getReader',
  transforms: 'TextEncoderStream TextDecoderStream CompressionStream DecompressionStream',
  urlpattern: 'URLPattern',
  url: 'URL URLSearchParams',

  subtle: 'Crypto CryptoKey SubtleCrypto .subtle',
  intl: 'Intl',
}

// Maps the prototype of a web API to the function with which structuredClone copies an instance.
const cloners = new Map()

// tag gives classes the Symbol.toStringTag by which libraries recognize web APIs.
function tag(...classes) {
  for (const { prototype, name } of classes)
    Object.defineProperty(prototype, Symbol.toStringTag, { value: name, configurable: true })
}

const modules = { __proto__: null }

// require returns the exports of a module. The arguments must match moduleScope in modules.go.
function require(name) {
  return (modules[name] ??= host('$module', name)(
    host,
    require,
    bytesOf,
    wellFormed,
    randomBytes,
    tag,
    cloners,
  ))
}

// preload adds the modules that the bundle mentions to the snapshot.
function preload() {
  for (const [name, words] of Object.entries(lazyGlobals))
    if (words.split(' ').some((word) => host('$mentions', word))) require(name)
}

function defineGlobal(name, value) {
  Reflect.defineProperty(globalThis, name, { value, writable: true, configurable: true })
}

// native lets the Node.js modules that "trellis deploy" bundles call Go synchronously, which the web
// APIs cannot do. Deployed bundles depend on these operations, so their formats must not change.
function native(op, payload) {
  if (typeof op !== 'string' || !/^(crypto|compress|decompress):/.test(op))
    throw new TypeError('unknown native operation')
  return host(`$${op}`, `${payload}`)
}

function defineGlobals() {
  for (const [module, words] of Object.entries(lazyGlobals))
    for (const name of words.split(' '))
      if (name[0] !== '.')
        Object.defineProperty(globalThis, name, {
          get: () => require(module)[name],
          set: (value) => defineGlobal(name, value),
          configurable: true,
        })
  defineGlobal('self', globalThis)
  for (const name of ['onerror', 'onunhandledrejection', 'onrejectionhandled'])
    defineGlobal(name, null)
  defineGlobal('console', console)
  defineGlobal('crypto', crypto)
  defineGlobal(Symbol.for('trellis.native'), native)
  Math.random = random
  for (const [{ prototype }, module, names = 'toLocaleString'] of [
    [Date, 'intldate', 'toLocaleString toLocaleDateString toLocaleTimeString'],
    [Number, 'intlnumber'],
    [BigInt, 'intlnumber'],
    [String, 'intltext', 'localeCompare toLocaleLowerCase toLocaleUpperCase'],
    [Array, 'intltext'],
    [Object.getPrototypeOf(Uint8Array), 'intltext'],
  ])
    for (const name of names.split(' '))
      Object.defineProperty(prototype, name, {
        value(first, second, third) {
          return require(module)[name](this, first, second, third)
        },
        writable: true,
        configurable: true,
      })
}
