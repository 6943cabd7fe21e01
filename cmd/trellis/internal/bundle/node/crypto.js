// The server performs all cryptography, with the same code as for Web Crypto. The polyfills on npm
// would run it in the interpreter, and lack key objects.
const { Buffer } = require('node:buffer')
const { Transform } = require('node:stream')
const keys = require('./crypto-keys.js')

const { call, encode, requestFor, secretOf, supported, toBuffer } = keys
const { createPrivateKey, createPublicKey, generateKeyPairSync } = keys.publicAPI

const constants = {
  RSA_PKCS1_PADDING: 1,
  RSA_PKCS1_OAEP_PADDING: 4,
  RSA_PKCS1_PSS_PADDING: 6,
  RSA_PSS_SALTLEN_DIGEST: -1,
  RSA_PSS_SALTLEN_MAX_SIGN: -2,
  RSA_PSS_SALTLEN_AUTO: -2,
}

const hashes = {
  __proto__: null,
  md5: 'MD5',
  sha1: 'SHA-1',
  sha224: 'SHA-224',
  sha256: 'SHA-256',
  sha384: 'SHA-384',
  sha512: 'SHA-512',
}

const hashNamed = (name) =>
  supported(hashes[name.toLowerCase().replace(/^rsa-|-/g, '')], `the hash function ${name}`)

// Collects the input of a hash or a signature, because the server keeps no state between calls.
class Collector extends Transform {
  #chunks = []
  update(data, encoding) {
    this.#checkOpen()
    this.#chunks.push(Buffer.from(toBuffer(data, encoding)))
    return this
  }
  _transform(chunk, encoding, callback) {
    this.update(chunk)
    callback()
  }
  _input({ keep } = {}) {
    this.#checkOpen()
    const input = Buffer.concat(this.#chunks)
    if (!keep) this.#chunks = undefined
    return input
  }
  #checkOpen() {
    if (!this.#chunks) throw new Error('the result has already been computed')
  }
}

class Hash extends Collector {
  #algorithm
  #streamed // the result, if the stream has ended
  constructor(algorithm) {
    super()
    hashNamed(algorithm)
    this.#algorithm = algorithm
  }
  copy() {
    return new Hash(this.#algorithm).update(this._input({ keep: true }))
  }
  digest(encoding) {
    return encode(this.#streamed ?? this._compute(hashNamed(this.#algorithm)), encoding)
  }
  _compute(hash) {
    return call('digest', { hash }, this._input())
  }
  _flush(callback) {
    this.#streamed = this.digest()
    callback(null, this.#streamed)
  }
}

class Hmac extends Hash {
  #key
  copy = undefined
  constructor(algorithm, key, options) {
    super(algorithm)
    this.#key = secretOf(key, options?.encoding).toBase64()
  }
  _compute(hash) {
    return call('sign', { name: 'HMAC', hash, key: this.#key }, this._input())
  }
}

// Returns the parameters of a signature.
function signatureRequest(algorithm, key, { padding = constants.RSA_PKCS1_PADDING, saltLength }) {
  if (algorithm && key.asymmetricKeyType === 'ed25519')
    throw new Error('the algorithm must be null for an Ed25519 key')
  const request = { ...requestFor(key), hash: hashNamed(algorithm ?? 'sha256') }
  if (key.asymmetricKeyType !== 'rsa' || padding === constants.RSA_PKCS1_PADDING) return request
  if (padding !== constants.RSA_PKCS1_PSS_PADDING) supported(undefined, `the padding ${padding}`)
  if (saltLength === constants.RSA_PSS_SALTLEN_DIGEST)
    saltLength = call('digest', { hash: request.hash }).length
  return { ...request, name: 'RSA-PSS', ...(saltLength >= 0 ? { saltLength } : { anySalt: true }) }
}

const usesDER = (key, options) =>
  key.asymmetricKeyType === 'ec' && options.dsaEncoding !== 'ieee-p1363'

function sign(algorithm, data, options) {
  const key = createPrivateKey(options)
  const signature = call('sign', signatureRequest(algorithm, key, options), toBuffer(data))
  return usesDER(key, options) ? keys.signatureToDER(signature) : signature
}

function verify(algorithm, data, options, signature) {
  const key = createPublicKey(options)
  signature = toBuffer(signature)
  if (usesDER(key, options)) signature = keys.signatureFromDER(signature, key)
  const request = { ...signatureRequest(algorithm, key, options), signature: signature.toBase64() }
  return call('verify', request, toBuffer(data))[0] === 1
}

class Sign extends Collector {
  #algorithm
  constructor(algorithm) {
    super()
    this.#algorithm = algorithm
  }
  sign(key, encoding) {
    return encode(sign(this.#algorithm, this._input(), key), encoding)
  }
}

class Verify extends Collector {
  #algorithm
  constructor(algorithm) {
    super()
    this.#algorithm = algorithm
  }
  verify(key, signature, encoding) {
    return verify(this.#algorithm, this._input(), key, toBuffer(signature, encoding))
  }
}

function cryptOAEP(op, key, options, data) {
  const { padding = constants.RSA_PKCS1_OAEP_PADDING, oaepHash = 'sha1', oaepLabel = '' } = options
  if (padding !== constants.RSA_PKCS1_OAEP_PADDING) supported(undefined, `the padding ${padding}`)
  const label = toBuffer(oaepLabel).toBase64()
  const request = { ...requestFor(key), name: 'RSA-OAEP', hash: hashNamed(oaepHash), label }
  return call(op, request, toBuffer(data))
}

function derive(name, digest, key, salt, bytes, parameters) {
  return call('derive', {
    name,
    hash: hashNamed(digest),
    key: secretOf(key).toBase64(),
    salt: toBuffer(salt).toBase64(),
    length: 8 * checkSize(bytes),
    ...parameters,
  })
}

const pbkdf2Sync = (password, salt, iterations, bytes, digest) =>
  derive('PBKDF2', digest, password, salt, bytes, { iterations })

const hkdfSync = (digest, key, salt, info, bytes) =>
  derive('HKDF', digest, key, salt, bytes, { info: toBuffer(info).toBase64() }).buffer

function checkSize(size) {
  if (typeof size !== 'number' || !(size >= 0))
    throw new RangeError(`the size must be a non-negative number (got ${size})`)
  return size
}

// All random values come from getRandomValues, which keeps them out of the snapshot of a bundle.
function randomFillSync(target, offset = 0, size = undefined) {
  if (typeof target === 'string') throw new TypeError('the target must not be a string')
  const unit = target.BYTES_PER_ELEMENT ?? 1
  const all = toBuffer(target)
  const end = size === undefined ? all.length : (offset + checkSize(size)) * unit
  if (checkSize(offset) * unit > end || end > all.length)
    throw new RangeError('offset and size must be within the buffer')
  for (let start = offset * unit; start < end; start += 65536)
    crypto.getRandomValues(all.subarray(start, Math.min(start + 65536, end)))
  return target
}

const randomBytes = (size) => randomFillSync(Buffer.alloc(checkSize(size)))

function randomInt(...bounds) {
  const [min, max] = bounds.length === 1 ? [0, ...bounds] : bounds
  const range = max - min
  if (!Number.isSafeInteger(min) || !Number.isSafeInteger(max) || range < 1 || range >= 2 ** 48)
    throw new RangeError('min and max must be integers, and max - min must be 1 to 2^48 - 1')
  for (;;) {
    // Values above the last multiple of the range would favor small results.
    const value = randomBytes(6).readUIntBE(0, 6)
    if (value < 2 ** 48 - (2 ** 48 % range)) return min + (value % range)
  }
}

function timingSafeEqual(a, b) {
  if (typeof a === 'string' || typeof b === 'string')
    throw new TypeError('the arguments must be Buffers or typed arrays')
  const [first, second] = [toBuffer(a), toBuffer(b)]
  if (first.length !== second.length)
    throw new RangeError('Input buffers must have the same byte length')
  let difference = 0
  for (let i = 0; i < first.length; i++) difference |= first[i] ^ second[i]
  return difference === 0
}

// Lets a synchronous function also take a callback as its last argument.
function withCallback(compute) {
  return (...args) => {
    if (typeof args.at(-1) !== 'function') return compute(...args)
    const callback = args.pop()
    Promise.try(compute, ...args).then((result) => callback(null, result), callback)
  }
}

function generateKeyPair(...args) {
  const callback = args.pop()
  Promise.try(generateKeyPairSync, ...args).then(
    ({ publicKey, privateKey }) => callback(null, publicKey, privateKey),
    callback,
  )
}
generateKeyPair[Symbol.for('nodejs.util.promisify.custom')] = async (...args) =>
  generateKeyPairSync(...args)

module.exports = {
  ...keys.publicAPI,
  ...require('./crypto-ciphers.js'),
  constants,
  Hash,
  Hmac,
  Sign,
  Verify,
  createHash: (algorithm) => new Hash(algorithm),
  createHmac: (algorithm, key, options) => new Hmac(algorithm, key, options),
  createSign: (algorithm) => new Sign(algorithm),
  createVerify: (algorithm) => new Verify(algorithm),
  getHashes: () => Object.keys(hashes),
  hash: (algorithm, data, encoding = 'hex') => new Hash(algorithm).update(data).digest(encoding),
  sign: withCallback(sign),
  verify: withCallback(verify),
  publicEncrypt: (key, data) => cryptOAEP('encrypt', createPublicKey(key), key, data),
  privateDecrypt: (key, data) => cryptOAEP('decrypt', createPrivateKey(key), key, data),
  generateKeyPair,
  pbkdf2: withCallback(pbkdf2Sync),
  pbkdf2Sync,
  hkdf: withCallback(hkdfSync),
  hkdfSync,
  randomBytes: withCallback(randomBytes),
  randomFill: withCallback(randomFillSync),
  randomFillSync,
  randomInt: withCallback(randomInt),
  randomUUID: () => crypto.randomUUID(),
  getRandomValues: (array) => crypto.getRandomValues(array),
  timingSafeEqual,
  webcrypto: crypto,
  subtle: crypto.subtle,
}
