// Uses of the built-in modules whose results must be the same in a function and in Node.js.
import assert from 'node:assert/strict'
import crypto from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import net from 'node:net'
import path from 'node:path'
import querystring from 'node:querystring'
import { PassThrough, Readable, Transform } from 'node:stream'
import { buffer, text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { StringDecoder } from 'node:string_decoder'
import timers from 'node:timers/promises'
import url from 'node:url'
import util from 'node:util'
import zlib from 'node:zlib'

const long = 'aé€😀'.repeat(20)
const secret = Buffer.alloc(32, 7)

function throws(run) {
  try {
    run()
    return false
  } catch {
    return true
  }
}

export const cases = {
  buffer: () => [
    ['utf8', 'hex', 'base64', 'base64url', 'latin1', 'utf16le'].flatMap((encoding) =>
      ['ÿ?>~', long].flatMap((value) => {
        const encoded = Buffer.from(value).toString(encoding)
        const decoded = Buffer.from(encoded, encoding)
        return [encoded, decoded.toString('hex', 1, 4), Buffer.byteLength(encoded, encoding)]
      }),
    ),
    Buffer.from('_+ 8=x', 'base64'),
    Buffer.from('abcx', 'hex'),
    Buffer.alloc(4, '_w', 'base64url'),
    Buffer.from(`\ufeff${long}\ud800`).toString(),
    Buffer.alloc(8, 1).readBigUint64BE().toString(),
    Buffer.isBuffer(globalThis.Buffer.from(long).slice(1)) && global.Buffer === Buffer,
    new StringDecoder().write(Buffer.from('a€').subarray(0, 3)),
  ],

  hashes: async () => [
    ['md5', 'sha1', 'sha224', 'SHA256', 'sha-384', 'RSA-SHA512'].flatMap((name) => [
      crypto.createHash(name).update('é').copy().update('00', 'hex').digest('base64url'),
      crypto.createHmac(name, '').update(long).digest('hex'),
    ]),
    await buffer(Readable.from(['a', 'b']).pipe(crypto.createHash('sha256'))),
    crypto.createHash('sha1').end('a').read(),
    await util.promisify(crypto.pbkdf2)('password', 'salt', 10, 20, 'sha512'),
    Buffer.from(crypto.hkdfSync('sha256', secret, 'salt', 'info', 40)),
    crypto.timingSafeEqual(secret, Buffer.alloc(32, 7)),
    crypto.timingSafeEqual(secret, Buffer.alloc(32, 6)),
    throws(() => crypto.timingSafeEqual(secret, Buffer.alloc(1))),
    throws(() => crypto.createHmac('sha256', undefined)),
    [crypto.randomBytes(70_000).subarray(-16).some(Boolean), crypto.randomInt(5, 6)],
  ],

  options() {
    const pem = (key, type) => key.export({ format: 'pem', type })
    const [a, b] = [0, 1].map(() => crypto.generateKeyPairSync('ed25519'))
    const both = pem(a.privateKey, 'pkcs8') + pem(b.publicKey, 'spki')
    const signature = crypto.sign(null, secret, a.privateKey)
    const cipher = crypto.createCipheriv('aes-256-gcm', secret, secret.subarray(0, 12)).end('text')
    return [
      crypto.createHmac('sha256', 'abcd', { encoding: 'hex' }).digest('hex'),
      crypto.createPublicKey(both).equals(b.publicKey),
      crypto.createPrivateKey(pem(b.publicKey, 'spki') + both).equals(a.privateKey),
      throws(() => a.privateKey.export({ format: 'pem', type: 'pkcs8', passphrase: 'secret' })),
      throws(() => crypto.verify('sha256', secret, a.publicKey, signature)),
      throws(() => crypto.randomFillSync('text')),
      cipher.read(),
      Buffer.from('a').equals(new Uint8Array([97])),
    ]
  },

  ciphers: () =>
    ['cbc', 'ctr', 'gcm'].map((mode) => {
      const parameters = [`aes-256-${mode}`, secret, Buffer.alloc(16, 255)]
      const cipher = crypto.createCipheriv(...parameters)
      if (mode === 'gcm') cipher.setAAD(secret)
      const parts = [cipher.update('short'), cipher.update(long), cipher.final()]
      function decrypt(tag) {
        const decipher = crypto.createDecipheriv(...parameters)
        if (tag) decipher.setAAD(secret).setAuthTag(tag)
        return [...parts.map((part) => decipher.update(part, null, 'utf8')), decipher.final('utf8')]
      }
      if (mode !== 'gcm') return [parts, decrypt()]
      const tag = cipher.getAuthTag()
      return [parts, tag, decrypt(tag), throws(() => decrypt(Buffer.alloc(16))), throws(decrypt)]
    }),

  keys: ({ rsa, ec, sec1, certificate, ed25519, signatures }) => [
    [rsa, ec, sec1, ed25519].map((pem) => {
      const key = crypto.createPrivateKey(pem)
      const jwk = key.export({ format: 'jwk' })
      return [
        key.asymmetricKeyType,
        key.export({ format: 'pem', type: 'pkcs8' }) === pem,
        crypto.createPublicKey({ key: jwk, format: 'jwk' }).export({ format: 'pem', type: 'spki' }),
        throws(() => crypto.createPrivateKey(crypto.createPublicKey(key).export())),
      ]
    }),
    crypto.createPublicKey(certificate).export({ format: 'der', type: 'spki' }),
    [crypto.createPrivateKey, crypto.createPublicKey].map((create) =>
      create(create(rsa).export({ format: 'pem', type: 'pkcs1' })).equals(create(rsa)),
    ),
    crypto.createSign('RSA-SHA256').update(long).sign(rsa, 'hex'),
    crypto.sign(null, secret, ed25519),
    ['signed', 'forged'].map((data) => [
      crypto.createVerify('sha256').update(data).verify(ec, signatures.ec, 'hex'),
      crypto.createVerify('sha256').update(data).verify(ec, `${signatures.ec}00`, 'hex'),
      crypto
        .createVerify('sha256')
        .update(data)
        .verify(
          { key: rsa, padding: crypto.constants.RSA_PKCS1_PSS_PADDING },
          signatures.pss,
          'hex',
        ),
    ]),
    [undefined, -1, 222].flatMap((signed) => {
      const pss = (saltLength) => ({
        key: rsa,
        padding: crypto.constants.RSA_PKCS1_PSS_PADDING,
        saltLength,
      })
      const signature = crypto.sign('sha256', secret, pss(signed))
      return [undefined, -1, 7, 222].map((length) =>
        crypto.verify('sha256', secret, pss(length), signature),
      )
    }),
    crypto.privateDecrypt(rsa, crypto.publicEncrypt(rsa, secret)),
    [crypto.createECDH('secp521r1')].map((ecdh) => {
      ecdh.setPrivateKey(secret)
      return [ecdh.getPublicKey('hex', 'compressed'), ecdh.computeSecret(ecdh.getPublicKey())]
    }),
  ],

  async streams() {
    const upper = new Transform({
      transform: (chunk, encoding, done) => done(null, `${chunk}`.toUpperCase()),
    })
    const output = new PassThrough()
    const source = Readable.fromWeb(new Blob([long]).stream())
    const { signal } = new AbortController()
    await pipeline(source, upper, zlib.createGzip(), zlib.createUnzip(), output, { signal })
    return [
      await text(output),
      await new Response(Readable.toWeb(Readable.from([secret]))).text(),
      zlib.inflateRawSync(await util.promisify(zlib.deflateRaw)(long)).toString(),
      throws(() => zlib.gunzipSync(secret)),
    ]
  },

  async events() {
    function Legacy() {
      EventEmitter.call(this)
    }
    util.inherits(Legacy, EventEmitter)
    const emitter = new Legacy()
    clearImmediate(setImmediate(() => emitter.emit('done', 'cleared')))
    setImmediate(() => process.nextTick((value) => emitter.emit('done', value), 1))
    return [await once(emitter, 'done'), await timers.setImmediate(2)]
  },

  utilities: () => [
    path.join('/a/b', '../c\\d', 'e.txt'),
    ['1.2.3.4', '1.2.3.04', '1.2.3.4.', '::ffff:1.2.3.4', 'fe80::1%a', ':::', 'a'].map(net.isIP),
    querystring.parse('a=1&a=%C3%A9+b'),
    querystring.stringify({ a: [1, 'é b'] }),
    url.parse('https://u:p@example.com:8/a?b=1#c', true).query,
    url.format({ protocol: 'https', host: 'example.com', query: { a: 'b c' } }),
    url.resolve('http://example.com/a/b', '../c'),
    util.format('%s %d %j', 'a', 1, { b: 2 }, { c: [3] }),
    util.isDeepStrictEqual(new Map([[1, { a: 1 }]]), new Map([[1, { a: '1' }]])),
    util.types.isUint8Array(secret),
    [throws(() => assert.deepEqual([1], ['1'])), throws(() => assert.deepEqual([1], [1]))],
  ],
}
