// Adds base64url to the package buffer, and replaces its slowest loops with those of the engine.
const buffer = require('./generated/buffer.js')

const { Buffer } = buffer
const { from, byteLength, isEncoding } = Buffer
const { equals, toString, write } = Buffer.prototype

// Below this length, a loop in JavaScript is faster than a call to the server.
const minNativeLength = 64

const isBase64URL = (encoding) => typeof encoding === 'string' && /^base64url$/i.test(encoding)
const normalize = (encoding) => (isBase64URL(encoding) ? 'base64' : encoding)
const isUTF8 = (encoding) => encoding === undefined || encoding === 'utf8' || encoding === 'utf-8'
const adopt = (bytes) => Object.setPrototypeOf(bytes, Buffer.prototype)

Buffer.isEncoding = (encoding) => isEncoding(normalize(encoding))

Buffer.byteLength = (value, encoding) =>
  typeof value === 'string' && isUTF8(encoding)
    ? Buffer.from(value).length
    : byteLength(value, normalize(encoding))

Buffer.from = (value, encoding, length) => {
  if (typeof value !== 'string') return from(value, encoding, length)
  if (isUTF8(encoding) && value.length >= minNativeLength)
    return adopt(new TextEncoder().encode(value))
  if (encoding === 'hex') {
    const digits = /^[\da-f]*/i.exec(value)[0].length // Node.js stops at the first invalid pair.
    return adopt(Uint8Array.fromHex(value.slice(0, digits - (digits % 2))))
  }
  try {
    if (encoding === 'base64' || encoding === 'base64url')
      return adopt(Uint8Array.fromBase64(value, { alphabet: encoding }))
  } catch {
    // Node.js also accepts malformed input and mixed alphabets, and so does the package.
  }
  return from(value, normalize(encoding))
}

Buffer.prototype.equals = function (other) {
  return equals.call(this, other instanceof Uint8Array ? from(other) : other)
}

Buffer.prototype.write = function (text, ...rest) {
  return write.call(this, text, ...rest.map(normalize))
}

Buffer.prototype.toString = function (encoding, start, end) {
  const bytes = this.subarray(Math.max(start ?? 0, 0), Math.max(end ?? this.length, 0))
  if (encoding === 'hex') return bytes.toHex()
  if (encoding === 'base64') return bytes.toBase64()
  if (isBase64URL(encoding)) return bytes.toBase64({ alphabet: 'base64url', omitPadding: true })
  if (isUTF8(encoding) && bytes.length >= minNativeLength)
    return new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes)
  return toString.call(bytes, encoding)
}

for (const name of Object.keys(Buffer.prototype))
  if (name.includes('BigUInt'))
    Buffer.prototype[name.replace('UInt', 'Uint')] = Buffer.prototype[name]

module.exports = {
  ...buffer,
  atob,
  btoa,
  constants: { MAX_LENGTH: buffer.kMaxLength, MAX_STRING_LENGTH: 2 ** 30 - 1 },
  get Blob() {
    return Blob
  },
  get File() {
    return File
  },
}
