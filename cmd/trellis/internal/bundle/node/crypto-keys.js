// Key objects of the module crypto. The server parses only PKCS #8, SPKI and JWK, so this file
// converts the other encodings.
const { Buffer } = require('node:buffer')
const native = require('./native.js')

function toBuffer(data, encoding) {
  if (typeof data === 'string') return Buffer.from(data, encoding)
  if (ArrayBuffer.isView(data)) return Buffer.from(data.buffer, data.byteOffset, data.byteLength)
  if (data instanceof ArrayBuffer) return Buffer.from(data)
  throw new TypeError(
    `key or data must be a string, a Buffer or a typed array (got ${typeof data})`,
  )
}

// Returns value, or throws if it is undefined because the option is not implemented.
function supported(value, option) {
  if (value === undefined) throw new Error(`${option} is not available in functions`)
  return value
}

// Performs an operation of the server's package webcrypto.
function call(op, parameters, data = Buffer.alloc(0)) {
  const payload = `${JSON.stringify(parameters)}\n${data.toBase64()}`
  try {
    return Buffer.from(native(`crypto:${op}`, payload), 'base64')
  } catch (error) {
    throw new Error(error.message.replace(/^\w+\|/, ''))
  }
}

const tags = { integer: 2, bitString: 3, octetString: 4, sequence: 0x30, version: 0xa0 }

// Encodes a DER element of less than 64 KiB.
function der(tag, ...parts) {
  const content = Buffer.concat(parts)
  const size = content.length
  const length = size < 128 ? [size] : size < 256 ? [0x81, size] : [0x82, size >> 8, size & 255]
  return Buffer.concat([Buffer.from([tag, ...length]), content])
}

// Splits bytes into DER elements.
function elements(bytes) {
  const result = []
  while (bytes.length) {
    const start = bytes[1] < 128 ? 2 : 2 + (bytes[1] & 127)
    const end = start + (bytes[1] < 128 ? bytes[1] : bytes.readUIntBE(2, start - 2))
    if (end > bytes.length) throw new Error('malformed DER data')
    result.push({ tag: bytes[0], raw: bytes.subarray(0, end), content: bytes.subarray(start, end) })
    bytes = bytes.subarray(end)
  }
  return result
}

const children = (bytes) => elements(elements(bytes)[0].content)
const hex = (text) => Buffer.from(text, 'hex')

// id is the content of the AlgorithmIdentifier, and size is the length of a coordinate in bytes.
const ecPublicKey = '06072a8648ce3d0201'
const families = [
  { type: 'rsa', name: 'RSA', id: '06092a864886f70d0101010500' },
  { type: 'ed25519', name: 'Ed25519', id: '06032b6570' },
  { type: 'x25519', name: 'X25519', id: '06032b656e' },
  {
    type: 'ec',
    name: 'P-256',
    curve: 'prime256v1',
    size: 32,
    id: `${ecPublicKey}06082a8648ce3d030107`,
  },
  { type: 'ec', name: 'P-384', curve: 'secp384r1', size: 48, id: `${ecPublicKey}06052b81040022` },
  { type: 'ec', name: 'P-521', curve: 'secp521r1', size: 66, id: `${ecPublicKey}06052b81040023` },
]
const [rsa] = families

function familyNamed(name) {
  const family = families.find((f) => [f.name, f.curve ?? f.type].includes(name))
  return supported(family, `the key type or curve ${name}`)
}

const parametersOf = ({ name, curve }) => ({ name, namedCurve: curve && name })

const pkcs8 = (id, key) =>
  der(tags.sequence, hex('020100'), der(tags.sequence, hex(id)), der(tags.octetString, key))

// Maps a KeyObject to its bytes if it is secret, or to its family and the server's description.
const states = new WeakMap()

class KeyObject {
  constructor(type, state) {
    this.type = type
    states.set(this, state)
  }
  get [Symbol.toStringTag]() {
    return 'KeyObject'
  }
  get symmetricKeySize() {
    return states.get(this).secret?.length
  }
  get asymmetricKeyType() {
    return states.get(this).family?.type
  }
  get asymmetricKeyDetails() {
    const { family, modulusLength, publicExponent } = states.get(this)
    if (family !== rsa) return family && (family.curve ? { namedCurve: family.curve } : {})
    return {
      modulusLength,
      publicExponent: BigInt(`0x${toBuffer(publicExponent, 'base64').toHex()}`),
    }
  }
  equals(other) {
    const options = this.type === 'secret' ? {} : { format: 'der', type: containerOf(this) }
    return this.type === other.type && this.export(options).equals(other.export(options))
  }
  export({ format, type, cipher, passphrase } = {}) {
    const { secret, family, [this.type]: encoded } = states.get(this)
    if (secret)
      return format === 'jwk'
        ? { kty: 'oct', k: secret.toString('base64url') }
        : Buffer.from(secret)
    if (cipher || passphrase) throw new Error('encrypted keys are not available in functions')
    if (format === 'jwk') return JSON.parse(call('export', { ...requestFor(this), format }))
    let bytes = toBuffer(encoded, 'base64')
    let label = `${this.type.toUpperCase()} KEY`
    if (type === 'pkcs1' && family === rsa) {
      const { content } = children(bytes).at(-1)
      bytes = this.type === 'public' ? content.subarray(1) : content
      label = `RSA ${label}`
    } else if (type !== containerOf(this))
      throw new TypeError(`type must be ${containerOf(this)}, or pkcs1 for RSA (got ${type})`)
    if (format === 'der') return bytes
    if (format !== 'pem') throw new TypeError(`format must be pem, der or jwk (got ${format})`)
    const lines = bytes.toBase64().replace(/.{1,64}/g, '$&\n')
    return `-----BEGIN ${label}-----\n${lines}-----END ${label}-----\n`
  }
}

const containerOf = (key) => (key.type === 'private' ? 'pkcs8' : 'spki')

// Returns the parameters with which the server uses an asymmetric key.
function requestFor(key) {
  const { family, [key.type]: encoded } = states.get(key)
  return { ...parametersOf(family), key: encoded, private: key.type === 'private' }
}

// Imports or generates an asymmetric key. The result is private if the server has a private key.
function loadKey(op, family, parameters, data) {
  const description = JSON.parse(call(op, { ...parametersOf(family), ...parameters }, data))
  return new KeyObject(description.private ? 'private' : 'public', { family, ...description })
}

function importJWK(jwk) {
  const numbers = {}
  for (const name of ['n', 'e', 'd', 'p', 'q', 'dp', 'dq', 'qi', 'x', 'y'])
    if (jwk[name] !== undefined) numbers[name] = toBuffer(jwk[name], 'base64url').toBase64()
  const data = toBuffer(JSON.stringify(numbers))
  return loadKey(
    'import',
    familyNamed(jwk.kty === 'RSA' ? 'RSA' : jwk.crv),
    { format: 'jwk' },
    data,
  )
}

// Imports PKCS #8, SPKI, PKCS #1, SEC 1 or a certificate, which differ in their first elements.
function importDER(bytes) {
  const [first, second, third] = children(bytes)
  if (first.tag === tags.sequence && third) {
    const fields = elements(first.content)
    return importDER(fields[fields[0].tag === tags.version ? 6 : 5].raw)
  }
  if (second.tag === tags.octetString)
    return importDER(pkcs8(ecPublicKey + third.content.toHex(), bytes))
  if (second.tag === tags.integer && third) return importDER(pkcs8(rsa.id, bytes))
  if (second.tag === tags.integer) {
    const key = der(tags.bitString, hex('00'), bytes)
    return importDER(der(tags.sequence, der(tags.sequence, hex(rsa.id)), key))
  }
  const id = (third ? second : first).content.toHex()
  const family = supported(
    families.find((f) => f.id === id),
    'the algorithm of this key',
  )
  return loadKey('import', family, { format: third ? 'pkcs8' : 'spki' }, bytes)
}

// Accepts a KeyObject, a key in PEM, or an object with the properties key and format. If a PEM text
// has several blocks, it takes the first one with the most preferred ending of its label.
function importKey(input, labels) {
  const { key = input, format = 'pem', encoding } = input
  if (key instanceof KeyObject) return key
  if (format === 'jwk') return importJWK(key)
  if (format === 'der') return importDER(toBuffer(key, encoding))
  const text = toBuffer(key, encoding).toString()
  if (/BEGIN ENCRYPTED|4,ENCRYPTED/.test(text))
    throw new Error('encrypted keys are not available in functions')
  const blocks = [...text.matchAll(/-----(BEGIN [A-Z0-9 ]+)-----([^-]+)-----END/g)]
  const [block] = labels.flatMap((label) => blocks.filter((block) => block[1].endsWith(label)))
  if (!block)
    throw new Error('the key must be in the PEM format, and private if it signs or decrypts')
  return importDER(toBuffer(block[2], 'base64'))
}

function createPrivateKey(input) {
  const key = importKey(input, ['PRIVATE KEY'])
  if (key.type !== 'private') throw new TypeError(`the key must be private (got a ${key.type} key)`)
  return key
}

function createPublicKey(input) {
  const key = importKey(input, ['BEGIN PUBLIC KEY', 'PUBLIC KEY', 'CERTIFICATE', 'PRIVATE KEY'])
  if (key.type === 'secret') throw new TypeError('the key must not be a secret key')
  return new KeyObject('public', { ...states.get(key), private: undefined })
}

function createSecretKey(key, encoding) {
  const secret = Buffer.from(toBuffer(key, encoding))
  // jsonwebtoken takes a key for a secret if createPublicKey rejects it. With a key type that only
  // Node.js supports, any client that knows the public key could then forge a token.
  if (secret.includes('-----BEGIN '))
    throw new TypeError('a secret key must not be a key in the PEM format')
  return new KeyObject('secret', { secret })
}

function secretOf(key, encoding) {
  if (!(key instanceof KeyObject)) return toBuffer(key, encoding)
  if (key.type !== 'secret') throw new TypeError(`the key must be secret (got a ${key.type} key)`)
  return states.get(key).secret
}

function generateKeyPairSync(type, options = {}) {
  const { namedCurve, modulusLength, publicExponent = 65537 } = options
  const privateKey = loadKey('generate', familyNamed(type === 'ec' ? namedCurve : type), {
    modulusLength,
    publicExponent: hex(publicExponent.toString(16).padStart(8, '0')).toBase64(),
  })
  const encode = (key, encoding) => (encoding ? key.export(encoding) : key)
  return {
    publicKey: encode(createPublicKey(privateKey), options.publicKeyEncoding),
    privateKey: encode(privateKey, options.privateKeyEncoding),
  }
}

const diffieHellman = ({ privateKey, publicKey }) =>
  call('derive', { ...requestFor(privateKey), public: states.get(publicKey).public })

const encode = (bytes, encoding) =>
  encoding && encoding !== 'buffer' ? bytes.toString(encoding) : bytes

class ECDH {
  #family
  #key
  constructor(curve) {
    this.#family = familyNamed(curve)
  }
  generateKeys(encoding, format) {
    this.#key = loadKey('generate', this.#family)
    return this.getPublicKey(encoding, format)
  }
  setPrivateKey(key, encoding) {
    const sec1 = der(tags.sequence, hex('020101'), der(tags.octetString, toBuffer(key, encoding)))
    this.#key = importDER(pkcs8(this.#family.id, sec1))
  }
  getPrivateKey(encoding) {
    return encode(toBuffer(this.#key.export({ format: 'jwk' }).d, 'base64url'), encoding)
  }
  getPublicKey(encoding, format = 'uncompressed') {
    const point = call('export', { ...requestFor(createPublicKey(this.#key)), format: 'raw' })
    const x = point.subarray(1, 1 + this.#family.size)
    const forms = { uncompressed: point, compressed: Buffer.from([2 + (point.at(-1) & 1), ...x]) }
    return encode(supported(forms[format], `the point format ${format}`), encoding)
  }
  computeSecret(point, inputEncoding, outputEncoding) {
    const data = toBuffer(point, inputEncoding)
    const publicKey = loadKey('import', this.#family, { format: 'raw' }, data)
    return encode(diffieHellman({ privateKey: this.#key, publicKey }), outputEncoding)
  }
}

// Converts an ECDSA signature from two numbers of equal length to DER.
function signatureToDER(signature) {
  const half = signature.length / 2
  const integers = [signature.subarray(0, half), signature.subarray(half)].map((number) => {
    while (number.length > 1 && number[0] === 0) number = number.subarray(1)
    return der(tags.integer, hex(number[0] < 128 ? '' : '00'), number)
  })
  return der(tags.sequence, ...integers)
}

// Reverses signatureToDER. A malformed signature becomes an empty one, which is never valid.
function signatureFromDER(signature, key) {
  const digits = 2 * states.get(key).family.size
  try {
    const numbers = children(signature).map(({ content }) => content.toHex().padStart(digits, '0'))
    const result = hex(numbers.map((number) => number.slice(-digits)).join(''))
    return signatureToDER(result).equals(signature) ? result : hex('')
  } catch {
    return hex('')
  }
}

module.exports = {
  publicAPI: {
    KeyObject,
    ECDH,
    createECDH: (curve) => new ECDH(curve),
    createPrivateKey,
    createPublicKey,
    createSecretKey,
    diffieHellman,
    generateKeyPairSync,
    getCurves: () => families.flatMap((family) => family.curve ?? []),
  },
  call,
  encode,
  requestFor,
  secretOf,
  signatureFromDER,
  signatureToDER,
  supported,
  toBuffer,
}
