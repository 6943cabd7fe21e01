// SubtleCrypto. This module validates arguments and key usages; package webcrypto does the rest.

function fail(name, message) {
  throw new DOMException(message, name)
}

const encode = (data) => bytesOf(data).toBase64()
const decode = (text) => Uint8Array.fromBase64(text)

// call returns the result of an operation in base64.
function call(op, parameters, data) {
  const payload = `${JSON.stringify(parameters)}\n${data ?? ''}`
  if (payload.length > 16 << 20) fail('OperationError', 'data must be less than 12 MiB')
  try {
    return host(`$crypto:${op}`, payload)
  } catch (error) {
    const [, name = 'OperationError', message] = /^(?:(\w+)\|)?(.*)/s.exec(error.message)
    fail(name, message)
  }
}

const hashes = ['SHA-1', 'SHA-256', 'SHA-384', 'SHA-512']
const signing = ['sign', 'verify']
const wrapping = ['wrapKey', 'unwrapKey']
const encrypting = ['encrypt', 'decrypt', ...wrapping]
const deriving = ['deriveKey', 'deriveBits']
const allUsages = ['encrypt', 'decrypt', ...signing, ...deriving, ...wrapping]
const isPublicUsage = (usage) => usage === 'verify' || usage === 'encrypt' || usage === 'wrapKey'

// Each row has the JWK key type, the usages, and the parameters of a key and of an operation.
const algorithms = {
  'RSASSA-PKCS1-v1_5': ['RSA', signing, 'hash', ''],
  'RSA-PSS': ['RSA', signing, 'hash', 'saltLength'],
  'RSA-OAEP': ['RSA', encrypting, 'hash', 'label?'],
  ECDSA: ['EC', signing, 'namedCurve', 'hash'],
  ECDH: ['EC', deriving, 'namedCurve', 'public'],
  Ed25519: ['OKP', signing, '', ''],
  X25519: ['OKP', deriving, '', 'public'],
  'AES-GCM': ['oct', encrypting, '', 'iv additionalData? tagLength?'],
  'AES-CBC': ['oct', encrypting, '', 'iv'],
  'AES-CTR': ['oct', encrypting, '', 'counter length'],
  'AES-KW': ['oct', wrapping, '', ''],
  HMAC: ['oct', signing, 'hash length?', ''],
  HKDF: [undefined, deriving, '', 'hash salt info'],
  PBKDF2: [undefined, deriving, '', 'hash salt iterations'],
}
const namesFor = (usage) => Object.keys(algorithms).filter((n) => algorithms[n][1].includes(usage))

function nameOf(algorithm, allowed, what = 'algorithm') {
  const name = typeof algorithm === 'object' ? algorithm?.name : algorithm
  if (name === undefined) throw new TypeError(`${what} must be a string or have a name`)
  return (
    allowed.find((known) => known.toUpperCase() === `${name}`.toUpperCase()) ??
    fail('NotSupportedError', `${what} must be one of ${allowed.join(', ')} (got ${name})`)
  )
}

function unsigned(value, name) {
  if (!(value > -1 && value < 2 ** 32))
    throw new TypeError(`${name} must be an integer from 0 to 2^32 - 1 (got ${value})`)
  return Math.trunc(value)
}

// members converts the listed members of an algorithm. A question mark makes one optional.
function members(algorithm, list) {
  const result = {}
  for (const word of list ? list.split(' ') : []) {
    const name = word.replace('?', '')
    const value = typeof algorithm === 'object' ? algorithm[name] : undefined
    if (value === undefined) {
      if (name === word) throw new TypeError(`the algorithm must have the member ${name}`)
    } else if (name === 'hash') result.hash = nameOf(value, hashes, name)
    else if (name === 'namedCurve') result[name] = nameOf(value, ['P-256', 'P-384', 'P-521'], name)
    else if (name === 'public') result.public = stateOf(value)
    else result[name] = /length|iterations/i.test(name) ? unsigned(value, name) : encode(value)
  }
  return result
}

function keyAlgorithm(algorithm) {
  const name = nameOf(algorithm, Object.keys(algorithms))
  return { name, ...members(algorithm, algorithms[name][2]) }
}

const states = new WeakMap()

function stateOf(key) {
  if (!states.has(key)) throw new TypeError('key must be a CryptoKey')
  return states.get(key)
}

// The getters return copies, so that changing them does not change the key.
class CryptoKey {
  constructor() {
    throw new TypeError('Illegal constructor; use crypto.subtle.importKey or generateKey')
  }
  get type() {
    return stateOf(this).type
  }
  get extractable() {
    return stateOf(this).extractable
  }
  get usages() {
    const state = stateOf(this)
    return (state.usagesCopy ??= [...state.usages])
  }
  get algorithm() {
    const state = stateOf(this)
    const { hash, publicExponent } = state.algorithm
    return (state.algorithmCopy ??= {
      ...state.algorithm,
      ...(hash && { hash: { name: hash } }),
      ...(publicExponent && { publicExponent: decode(publicExponent) }),
    })
  }
}

function createKey({ type, algorithm, extractable, usages, data }) {
  if (type !== 'public' && !usages.length)
    fail('SyntaxError', `a ${type} key must have at least one usage`)
  const key = Object.create(CryptoKey.prototype)
  states.set(key, { type, algorithm, extractable: !!extractable, usages, data })
  return key
}

function checkUsages(list, name, type) {
  const usages = [...list]
  const allowed = algorithms[name][1].filter(
    (usage) => !type || isPublicUsage(usage) === (type === 'public'),
  )
  for (const usage of usages) {
    if (allowed.includes(usage)) continue
    const message = `the usages of this ${name} key must be among [${allowed}] (got ${usage})`
    if (!allUsages.includes(usage)) throw new TypeError(message)
    fail('SyntaxError', message)
  }
  return allowed.filter((usage) => usages.includes(usage))
}

function checkFormat(format, name) {
  const all = ['raw', 'jwk', 'spki', 'pkcs8']
  const kty = algorithms[name][0]
  const allowed = kty ? ({ RSA: all.slice(1), oct: all.slice(0, 2) }[kty] ?? all) : ['raw']
  if (allowed.includes(format)) return
  const message = `format must be one of ${allowed.join(', ')} for ${name} (got ${format})`
  if (!all.includes(format)) throw new TypeError(message)
  fail('NotSupportedError', message)
}

// asymmetricKey creates one half of the key pair that the host has described.
function asymmetricKey(type, description, algorithm, extractable, usages) {
  const { modulusLength, publicExponent, [type]: data } = JSON.parse(atob(description))
  if (modulusLength) algorithm = { ...algorithm, modulusLength, publicExponent }
  usages = usages.filter((usage) => isPublicUsage(usage) === (type === 'public'))
  return createKey({ type, algorithm, extractable, usages, data })
}

function checkAESLength(length, errorName) {
  if (![128, 192, 256].includes(length))
    fail(errorName, `an AES key must have 128, 192 or 256 bits (got ${length})`)
  return length
}

// secretLength returns the number of bits to generate or derive for a key.
function secretLength(algorithm) {
  const { name, hash, length } = keyAlgorithm(algorithm)
  const kty = algorithms[name][0]
  if (!kty) return null
  if (kty !== 'oct') fail('NotSupportedError', `a key for ${name} cannot be derived`)
  if (name !== 'HMAC') return checkAESLength(members(algorithm, 'length').length, 'OperationError')
  if (length === 0 || length > 2 ** 19) fail('OperationError', 'length must be 1 to 524288')
  return length ?? (hashes.indexOf(hash) < 2 ? 512 : 1024)
}

function firstBits(bytes, length) {
  bytes = bytes.slice(0, Math.ceil(length / 8))
  if (length % 8) bytes[bytes.length - 1] &= 0xff00 >> (length % 8)
  return bytes
}

function secretKey(bytes, algorithm, extractable, usages) {
  const bits = bytes.length * 8
  if (algorithm.name === 'HMAC') {
    // An empty key is usually a missing secret, with which any client could forge a signature.
    if (!bits) fail('DataError', 'the key must not be empty')
    if (Math.ceil((algorithm.length ??= bits) / 8) !== bytes.length)
      fail('DataError', 'length must be the size of the key in bits')
    bytes = firstBits(bytes, algorithm.length)
  } else if (algorithm.name.startsWith('AES')) algorithm.length = checkAESLength(bits, 'DataError')
  else if (extractable) fail('SyntaxError', `extractable must be false for ${algorithm.name}`)
  return createKey({ type: 'secret', algorithm, extractable, usages, data: bytes.toBase64() })
}

// jwkAlgorithm returns the value of "alg" for a key, or undefined if any value is allowed.
function jwkAlgorithm({ name, hash, length, namedCurve }) {
  if (name.startsWith('AES')) return `A${length}${name.slice(4)}`
  const bits = hash?.slice(4)
  return {
    HMAC: `HS${bits}`,
    'RSASSA-PKCS1-v1_5': `RS${bits}`,
    'RSA-PSS': `PS${bits}`,
    'RSA-OAEP': bits === '1' ? name : `${name}-${bits}`,
    ECDSA: `ES${namedCurve?.slice(2).replace('521', '512')}`,
    Ed25519: name,
  }[name]
}

// readJWK validates a JSON Web Key, and returns its bytes or the JSON of its numbers in base64.
function readJWK(jwk, algorithm, extractable, usages) {
  if (typeof jwk !== 'object' || !jwk) throw new TypeError('a JWK must be an object')
  const [kty, allowed] = algorithms[algorithm.name]
  const expect = (member, value) =>
    jwk[member] === value ||
    fail('DataError', `"${member}" of the JWK must be ${value} (got ${jwk[member]})`)
  function bytes(member) {
    try {
      return decode(jwk[member].replaceAll('-', '+').replaceAll('_', '/'))
    } catch {
      fail('DataError', `"${member}" of the JWK must be a base64url string`)
    }
  }
  expect('kty', kty)
  if (kty === 'EC' || kty === 'OKP') expect('crv', algorithm.namedCurve ?? algorithm.name)
  if (usages.length && jwk.use !== undefined) expect('use', allowed === signing ? 'sig' : 'enc')
  if (extractable && jwk.ext !== undefined) expect('ext', true)
  const operations = jwk.key_ops ?? usages
  const distinct = new Set(operations)
  if (distinct.size !== operations.length || usages.some((usage) => !distinct.has(usage)))
    fail('DataError', `"key_ops" of the JWK must include ${usages}, without duplicates`)
  const secret = kty === 'oct' ? bytes('k') : undefined
  const alg = jwkAlgorithm({ ...algorithm, length: secret?.length * 8 })
  if (alg && jwk.alg !== undefined && !(kty === 'OKP' && jwk.alg === 'EdDSA')) expect('alg', alg)
  if (secret) return secret.toBase64()
  const numbers = {}
  for (const member of ['n', 'e', 'd', 'p', 'q', 'dp', 'dq', 'qi', 'x', 'y'])
    if (jwk[member] !== undefined) numbers[member] = bytes(member).toBase64()
  return btoa(JSON.stringify(numbers))
}

function importKey(format, data, algorithm, extractable, usages) {
  algorithm = keyAlgorithm(algorithm)
  checkFormat(format, algorithm.name)
  const isSecret = (algorithms[algorithm.name][0] ?? 'oct') === 'oct'
  const isPrivate = format === 'pkcs8' || (format === 'jwk' && data?.d !== undefined)
  const type = isSecret ? undefined : isPrivate ? 'private' : 'public'
  usages = checkUsages(usages, algorithm.name, type)
  data = format === 'jwk' ? readJWK(data, algorithm, extractable, usages) : encode(data)
  if (isSecret) return secretKey(decode(data), algorithm, extractable, usages)
  const description = call('import', { ...algorithm, format }, data)
  return asymmetricKey(type, description, algorithm, extractable, usages)
}

const requestFor = ({ algorithm, data, type }) => ({
  ...algorithm,
  key: data,
  private: type === 'private',
})

function exportKey(format, key) {
  const state = stateOf(key)
  const { type, algorithm, data } = state
  if (!algorithms[algorithm.name][0])
    fail('NotSupportedError', `a key for ${algorithm.name} cannot be exported`)
  if (!state.extractable) fail('InvalidAccessError', 'the key must be extractable')
  checkFormat(format, algorithm.name)
  const convert = () => call('export', { ...requestFor(state), format })
  if (format !== 'jwk') {
    if ((format === 'pkcs8') !== (type === 'private'))
      fail('InvalidAccessError', `a ${type} key cannot be exported as ${format}`)
    return decode(format === 'raw' && type === 'public' ? convert() : data).buffer
  }
  const jwk =
    type === 'secret'
      ? { kty: 'oct', k: decode(data).toBase64({ alphabet: 'base64url', omitPadding: true }) }
      : JSON.parse(atob(convert()))
  const alg = jwk.kty !== 'EC' && jwkAlgorithm(algorithm)
  return { key_ops: [...state.usages], ext: true, ...(alg && { alg }), ...jwk }
}

// prepare checks that a key allows an operation, and returns the parameters for the host.
function prepare(usage, algorithm, key) {
  const name = nameOf(algorithm, namesFor(usage))
  const parameters = members(algorithm, algorithms[name][3])
  const state = stateOf(key)
  if (state.algorithm.name !== name)
    fail('InvalidAccessError', `the key must be for ${name}, but is for ${state.algorithm.name}`)
  if (!state.usages.includes(usage))
    fail('InvalidAccessError', `the usages of the key must include ${usage}`)
  return { tagLength: 128, ...requestFor(state), ...parameters }
}

const transform = (op, request, data) => decode(call(op, request, encode(data))).buffer

function derive(request, length) {
  if (length !== null) length = unsigned(length, 'length')
  if (!request.public) {
    if (length === null) fail('OperationError', `${request.name} requires a length`)
    return decode(call('derive', { ...request, length }))
  }
  const { type, algorithm, data } = request.public
  const curve = ({ name, namedCurve = '' }) => `${name} ${namedCurve}`.trim()
  if (type !== 'public' || curve(algorithm) !== curve(request))
    fail('InvalidAccessError', `public must be a public key for ${curve(request)}`)
  const secret = decode(call('derive', { ...request, public: data }))
  const bits = secret.length * 8
  if (length > bits) fail('OperationError', `length must be at most ${bits} (got ${length})`)
  return firstBits(secret, length ?? bits)
}

class SubtleCrypto {
  constructor() {
    throw new TypeError('Illegal constructor; use crypto.subtle')
  }
  async digest(algorithm, data) {
    return transform('digest', { hash: nameOf(algorithm, hashes) }, data)
  }
  async encrypt(algorithm, key, data) {
    return transform('encrypt', prepare('encrypt', algorithm, key), data)
  }
  async decrypt(algorithm, key, data) {
    return transform('decrypt', prepare('decrypt', algorithm, key), data)
  }
  async sign(algorithm, key, data) {
    return transform('sign', prepare('sign', algorithm, key), data)
  }
  async verify(algorithm, key, signature, data) {
    // Valid signatures are shorter, so truncating cannot make a signature valid.
    signature = encode(bytesOf(signature).subarray(0, 2048))
    const request = { ...prepare('verify', algorithm, key), signature }
    return decode(call('verify', request, encode(data)))[0] === 1
  }
  async generateKey(parameters, extractable, usages) {
    const algorithm = keyAlgorithm(parameters)
    const kty = algorithms[algorithm.name][0]
    if (!kty) fail('NotSupportedError', `a key for ${algorithm.name} must be imported`)
    usages = checkUsages(usages, algorithm.name)
    if (kty === 'oct') {
      const bytes = decode(call('generate', { length: secretLength(parameters) }))
      return secretKey(bytes, algorithm, extractable, usages)
    }
    const size = kty === 'RSA' && members(parameters, 'modulusLength publicExponent')
    const description = call('generate', { ...algorithm, ...size })
    return {
      publicKey: asymmetricKey('public', description, algorithm, true, usages),
      privateKey: asymmetricKey('private', description, algorithm, extractable, usages),
    }
  }
  async importKey(format, data, algorithm, extractable, usages) {
    return importKey(format, data, algorithm, extractable, usages)
  }
  async exportKey(format, key) {
    return exportKey(format, key)
  }
  async deriveBits(algorithm, key, length = null) {
    return derive(prepare('deriveBits', algorithm, key), length).buffer
  }
  async deriveKey(algorithm, key, derivedAlgorithm, extractable, usages) {
    const bytes = derive(prepare('deriveKey', algorithm, key), secretLength(derivedAlgorithm))
    return importKey('raw', bytes, derivedAlgorithm, extractable, usages)
  }
  async wrapKey(format, key, wrappingKey, algorithm) {
    const request = prepare('wrapKey', algorithm, wrappingKey)
    let data = exportKey(format, key)
    if (format !== 'jwk') return transform('encrypt', request, data)
    data = JSON.stringify(data)
    if (request.name === 'AES-KW') data += ' '.repeat(-data.length & 7)
    return decode(call('encrypt', request, btoa(data))).buffer
  }
  async unwrapKey(format, wrapped, wrappingKey, wrapAlgorithm, algorithm, extractable, usages) {
    let data = call('decrypt', prepare('unwrapKey', wrapAlgorithm, wrappingKey), encode(wrapped))
    try {
      data = format === 'jwk' ? JSON.parse(atob(data)) : decode(data)
    } catch {
      fail('DataError', 'the wrapped key must be JSON')
    }
    return importKey(format, data, algorithm, extractable, usages)
  }
}

class Crypto {
  constructor() {
    throw new TypeError('Illegal constructor; use crypto')
  }
}

tag(Crypto, CryptoKey, SubtleCrypto)
Reflect.setPrototypeOf(Object(globalThis.crypto), Crypto.prototype)
cloners.set(CryptoKey.prototype, (key) => createKey(stateOf(key)))

return { Crypto, CryptoKey, SubtleCrypto, subtle: Object.create(SubtleCrypto.prototype) }
