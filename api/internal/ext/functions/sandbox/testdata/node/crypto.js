async function main({ check, fixed }) {
  const { subtle } = crypto
  const bytes = (length) => Uint8Array.from({ length }, (_, i) => i * 7 + length)
  const data = bytes(50)
  const show = (key) => [`${key}`, key.type, key.extractable, key.algorithm, [...key.usages].sort()]
  const secret = (algorithm, usages, size = 32, extractable = true) =>
    subtle.importKey('raw', bytes(size), algorithm, extractable, usages)
  const hashes = ['SHA-1', 'SHA-256', 'SHA-384', 'SHA-512']
  async function checkFormats(label, key, formats) {
    const load = (format, data) => subtle.importKey(format, data, key.algorithm, true, key.usages)
    for (const format of formats)
      await check(`${label} ${key.type} ${format}`, async () => {
        const exported = await subtle.exportKey(format, key)
        const copy = await load(format, exported)
        return [exported, show(copy), await subtle.exportKey('jwk', copy)]
      })
    const jwk = await subtle.exportKey('jwk', key)
    for (const change of [{ kty: 'x' }, { ext: false }, { use: 'x' }, { key_ops: [] }])
      await check(`${label} ${Object.keys(change)}`, () =>
        load('jwk', { ...jwk, ...change }).then(show),
      )
  }
  // checkOperation compares a signature or ciphertext, and reads the one that Node.js created.
  async function checkOperation(label, op, algorithm, key, inverseKey, isRandom) {
    const create = () => subtle[op](algorithm, key, data)
    const read = (output) =>
      op === 'sign'
        ? subtle.verify(algorithm, inverseKey, output, data)
        : subtle.decrypt(algorithm, inverseKey, output)
    const output = await fixed(`${label} ${op}`, create)
    await check(`${label} ${op}`, () => (isRandom ? create().then(read) : create()))
    for (const input of [
      output,
      output.slice(1),
      output.with(-1, ~output.at(-1)),
      output.with(1, ~output[1]),
      bytes(0),
    ])
      await check(`${label} read`, () => read(input))
  }

  const rsa = {
    modulusLength: 2048,
    publicExponent: Uint8Array.of(1, 0, 1),
    saltLength: 20,
    label: data,
  }
  for (const algorithm of [
    ...['RSASSA-PKCS1-v1_5', 'RSA-PSS', 'RSA-OAEP'].flatMap((name) =>
      hashes.map((hash) => ({ name, hash, ...rsa })),
    ),
    ...['ECDSA', 'ECDH'].flatMap((name) =>
      ['P-256', 'P-384', 'P-521'].map((namedCurve) => ({ name, namedCurve, hash: 'SHA-384' })),
    ),
    { name: 'Ed25519' },
    { name: 'X25519' },
  ]) {
    const { name, hash, namedCurve } = algorithm
    const label = `${name} ${namedCurve ?? hash}`
    const family = name.startsWith('RSA') ? 'RSA' : label
    const usages = /ECDH|X2/.test(name)
      ? ['deriveBits']
      : /OAEP/.test(name)
        ? ['decrypt', 'encrypt']
        : ['sign', 'verify']
    let pair
    async function load(format, half, allowed) {
      const der = await fixed(`${family} ${format}`, async () =>
        subtle.exportKey(
          format,
          (pair ??= await subtle.generateKey(algorithm, true, usages))[half],
        ),
      )
      await check(`${label} truncated`, () =>
        subtle.importKey(format, der.slice(0, -1), algorithm, true, allowed),
      )
      await check(`${label} usages`, () =>
        subtle.importKey(format, der, algorithm, true, usages).then(show),
      )
      await check(`${label} as P-256`, () =>
        subtle.importKey(format, der, { name: 'ECDSA', namedCurve: 'P-256' }, true, []).then(show),
      )
      return subtle.importKey(format, der, algorithm, true, allowed)
    }
    const privateKey = await load('pkcs8', 'privateKey', usages.slice(0, 1))
    const publicKey = await load('spki', 'publicKey', usages.slice(1))
    await checkFormats(label, privateKey, ['pkcs8', 'jwk', 'spki'])
    await checkFormats(label, publicKey, ['spki', 'jwk', 'pkcs8', family === 'RSA' ? 'pem' : 'raw'])
    await check(`${label} generate`, async () => {
      const pair = await subtle.generateKey({ ...algorithm, modulusLength: 1024 }, false, usages)
      const signature =
        usages[0] === 'sign' && (await subtle.sign(algorithm, pair.privateKey, data))
      const isValid = signature && (await subtle.verify(algorithm, pair.publicKey, signature, data))
      return [show(pair.publicKey), show(pair.privateKey), isValid]
    })
    if (usages[0] === 'sign')
      await checkOperation(label, 'sign', algorithm, privateKey, publicKey, /PSS|EC/.test(name))
    else if (usages[1])
      await checkOperation(label, 'encrypt', algorithm, publicKey, privateKey, true)
    else
      for (const length of [null, 128, 1024])
        for (const peer of [publicKey, privateKey])
          await check(`${label} ${length}`, () =>
            subtle.deriveBits({ name, public: peer }, privateKey, length),
          )
  }

  for (const hash of hashes) {
    await check(hash, () => subtle.digest(hash.toLowerCase(), new Uint8Array(600001).fill(1)))
    const hmac = { name: 'HMAC', hash }
    const key = await secret(hmac, ['sign', 'verify'])
    await checkFormats(hash, key, ['raw', 'jwk'])
    await checkOperation(hash, 'sign', 'hmac', key, key)
    await check(`${hash} generate`, () => subtle.generateKey(hmac, true, ['sign']).then(show))
    for (const name of ['HKDF', 'PBKDF2']) {
      const base = await secret(name, ['deriveBits', 'deriveKey'], 9, false)
      const algorithm = { name, hash, salt: bytes(8), info: bytes(3), iterations: 600 }
      for (const length of [null, 7, 8, 1112])
        await check(`${name} ${length}`, () => subtle.deriveBits(algorithm, base, length))
      await check(`${name} key`, async () =>
        subtle.exportKey('jwk', await subtle.deriveKey(algorithm, base, hmac, true, ['sign'])),
      )
    }
  }

  const wrapping = ['wrapKey', 'unwrapKey']
  const gcm = await secret('AES-GCM', ['encrypt'])
  for (const size of [16, 24, 32])
    for (const [i, algorithm] of [
      { name: 'AES-KW' },
      { name: 'AES-GCM', iv: bytes(12) },
      { name: 'AES-GCM', iv: bytes(16), tagLength: 32, additionalData: data },
      { name: 'AES-CBC', iv: bytes(16) },
      { name: 'AES-CTR', counter: bytes(16), length: 128 },
      { name: 'AES-CTR', counter: bytes(16).fill(254), length: 5 },
    ].entries()) {
      const label = `${algorithm.name} ${size} ${i}`
      const key = await secret(algorithm, i ? ['encrypt', 'decrypt', ...wrapping] : wrapping, size)
      await checkFormats(label, key, ['raw', 'jwk'])
      if (i) await checkOperation(label, 'encrypt', algorithm, key, key)
      for (const format of ['raw', 'jwk']) {
        const wrap = () => subtle.wrapKey(format, gcm, key, algorithm)
        for (const wrapped of [await fixed(label + format, wrap), await wrap()])
          await check(`${label} unwrap`, async () =>
            subtle.exportKey(
              'raw',
              await subtle.unwrapKey(format, wrapped, key, algorithm, 'AES-GCM', true, ['decrypt']),
            ),
          )
      }
    }

  for (const f of [
    () => subtle.digest('MD5', data),
    () => subtle.digest('SHA-1', 'text'),
    () => secret('AES-GCM', ['encrypt'], 5),
    () => secret('AES-GCM', []),
    () => secret('AES-GCM', ['sign']),
    () => secret('AES-GCM', ['unknown']),
    () => secret('HMAC', ['sign']),
    () => secret({ name: 'HMAC', hash: 'SHA-1' }, ['sign'], 0),
    () => secret('PBKDF2', ['deriveBits']),
    () => secret({ name: 'ECDH', namedCurve: 'P-256' }, [], 65),
    () => subtle.generateKey({ name: 'AES-GCM', length: 100 }, true, ['encrypt']),
    () => subtle.generateKey({ name: 'ECDSA', namedCurve: 'K-256' }, true, ['sign']),
    () => subtle.encrypt('AES-GCM', gcm, data),
    () => subtle.encrypt({ name: 'AES-GCM', iv: bytes(0) }, gcm, data),
    () => subtle.encrypt({ name: 'AES-GCM', iv: data, tagLength: 0 }, gcm, data),
    () => subtle.encrypt({ name: 'AES-CBC', iv: bytes(16) }, gcm, data),
    () => subtle.decrypt({ name: 'AES-GCM', iv: data }, gcm, data),
    async () =>
      subtle
        .exportKey('raw', await secret('AES-KW', wrapping, 16, false))
        .catch((error) => error.name.startsWith('InvalidAccess')), // Node.js 20 misspells the name.
    () => [crypto instanceof Crypto, subtle instanceof SubtleCrypto, gcm instanceof CryptoKey],
    () => crypto.getRandomValues(new Uint8Array(65537)),
    () => new CryptoKey(),
  ])
    await check(`${f}`, f)
}
