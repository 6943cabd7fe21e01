// The Web Crypto subset.

function algorithmName(algorithm, ...allowed) {
  const name = `${algorithm?.name ?? algorithm}`.toUpperCase()
  if (!allowed.includes(name))
    throw new DOMException(
      `algorithm must be ${allowed.join(' or ')} (got ${name})`,
      'NotSupportedError',
    )
  return name
}
const hashName = (algorithm) => algorithmName(algorithm, 'SHA-256', 'SHA-384', 'SHA-512')

class CryptoKey {}
const secretKeys = new WeakMap()

function hmac(usage, algorithm, key, data) {
  algorithmName(algorithm, 'HMAC')
  if (!secretKeys.has(key)) throw new TypeError('key must be a CryptoKey')
  if (!key.usages.includes(usage))
    throw new DOMException(`the usages of the key must include ${usage}`, 'InvalidAccessError')
  return Uint8Array.fromBase64(
    host(`$hmac:${key.algorithm.hash.name}`, `${secretKeys.get(key)},${bytesOf(data).toBase64()}`),
  )
}

const subtle = {
  digest: async (algorithm, data) =>
    Uint8Array.fromBase64(host(`$digest:${hashName(algorithm)}`, `,${bytesOf(data).toBase64()}`))
      .buffer,
  async importKey(keyFormat, data, algorithm, extractable, usages) {
    if (keyFormat !== 'raw')
      throw new DOMException(`format must be raw (got ${keyFormat})`, 'NotSupportedError')
    const bytes = bytesOf(data)
    const details = {
      name: algorithmName(algorithm, 'HMAC'),
      hash: { name: hashName(algorithm.hash) },
      length: bytes.length * 8,
    }
    // An empty key is usually a missing secret, with which any client could forge a signature.
    if (!bytes.length) throw new DOMException('the key must not be empty', 'DataError')
    if ((algorithm.length ?? details.length) !== details.length)
      throw new DOMException('length must be the size of the key in bits', 'DataError')
    if (!usages.length || usages.some((usage) => usage !== 'sign' && usage !== 'verify'))
      throw new DOMException('usages must be sign or verify', 'SyntaxError')
    const key = Object.assign(new CryptoKey(), {
      type: 'secret',
      extractable,
      algorithm: details,
      usages: [...usages],
    })
    secretKeys.set(key, bytes.toBase64())
    return key
  },
  sign: async (algorithm, key, data) => hmac('sign', algorithm, key, data).buffer,
  async verify(algorithm, key, signature, data) {
    const expected = hmac('verify', algorithm, key, data)
    const actual = bytesOf(signature)
    return (
      expected.reduce(
        (difference, byte, i) => difference | (byte ^ actual[i]),
        expected.length ^ actual.length,
      ) === 0
    )
  },
}

return { subtle, CryptoKey }
