// An authenticator app, a passkey authenticator and an identity provider, for tests in Node.js.
import { execFileSync } from 'node:child_process'
import { createHash, createHmac, generateKeyPairSync, randomBytes, sign } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:https'
import { join } from 'node:path'

/** Returns the TOTP code for the time step that is `steps` after the current one. */
export function oneTimeCode(secret, steps = 0) {
  const digits = [...secret].map((c) => 'ABCDEFGHIJKLMNOPQRSTUVWXYZ234567'.indexOf(c))
  const bits = digits.map((digit) => digit.toString(2).padStart(5, '0')).join('')
  const key = Buffer.from(bits.match(/.{8}/g).map((byte) => parseInt(byte, 2)))
  const counter = Buffer.alloc(8)
  counter.writeUInt32BE(Math.floor(Date.now() / 30_000) + steps, 4)
  const hash = createHmac('sha1', key).update(counter).digest()
  return String((hash.readUInt32BE(hash[19] & 15) & 0x7fffffff) % 1e6).padStart(6, '0')
}

const sha256 = (data) => createHash('sha256').update(data).digest()
const base64url = (data) => Buffer.from(data).toString('base64url')
const hex = (text) => Buffer.from(text, 'hex')

/** Returns the native authenticator of an app with the given origin. It has one key. */
export function nativeAuthenticator(origin) {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const id = randomBytes(16)
  let userHandle
  const clientData = (type, { challenge }) => JSON.stringify({ type, challenge, origin, extra: {} })
  // The flags 0x05 report user presence and verification. The signature counter is always 0.
  const header = (rpId, flags) => Buffer.concat([sha256(rpId), Buffer.of(flags, 0, 0, 0, 0)])
  const credential = (response) => JSON.stringify({ id: base64url(id), response })
  const create = async (options) => {
    userHandle = options.user.id
    const { x, y } = publicKey.export({ format: 'jwk' })
    const data = Buffer.concat([
      header(options.rp.id, 0x45),
      Buffer.alloc(16), // AAGUID
      Buffer.of(0, id.length),
      id,
      hex('a5010203262001215820'), // COSE key for ES256
      Buffer.from(x, 'base64url'),
      hex('225820'),
      Buffer.from(y, 'base64url'),
    ])
    // The CBOR encoding of {fmt: 'none', attStmt: {}, authData: data}.
    const prefix = Buffer.from('\xa3\x63fmt\x64none\x67attStmt\xa0\x68authData\x58', 'latin1')
    return credential({
      clientDataJSON: base64url(clientData('webauthn.create', options)),
      attestationObject: base64url(Buffer.concat([prefix, Buffer.of(data.length), data])),
    })
  }
  const get = async (options) => {
    const json = clientData('webauthn.get', options)
    const data = header(options.rpId, 0x05)
    return credential({
      clientDataJSON: base64url(json),
      authenticatorData: base64url(data),
      signature: base64url(sign('sha256', Buffer.concat([data, sha256(json)]), privateKey)),
      userHandle,
    })
  }
  return { create, get }
}

/**
 * Defines the WebAuthn globals like a password manager: without working JSON methods, and with the
 * binary type to which `convert` converts a Buffer.
 */
export function installPasswordManager(authenticator, convert) {
  const prompt = async ({ publicKey: { user, challenge, ...options } }) => {
    const json = {
      ...options,
      challenge: base64url(challenge),
      user: user && { id: base64url(user.id) },
    }
    const { id, response } = JSON.parse(await authenticator[user ? 'create' : 'get'](json))
    const binary = (text) => convert(Buffer.from(text, 'base64url'))
    for (const name in response) response[name] = binary(response[name])
    const toJSON = () => {
      throw new TypeError('Illegal invocation')
    }
    return { id, rawId: binary(id), response, toJSON }
  }
  globalThis.PublicKeyCredential = {}
  globalThis.navigator ??= {}
  navigator.credentials = { create: prompt, get: prompt }
}

/**
 * Starts an OpenID Connect provider for the client ID `web`, and writes its TLS certificate to `dir`.
 * `idToken` signs a token. `authorize` acts as the provider's sign-in page for the subject `browser`,
 * and returns the URL of the redirect.
 */
export async function startProvider(dir) {
  const { publicKey, privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 })
  const idToken = (sub, claims) => {
    const iat = Math.floor(Date.now() / 1000)
    const payload = { iss: issuer, aud: 'web', sub, iat, exp: iat + 3600, ...claims }
    const text = [{ alg: 'RS256', kid: 'k' }, payload]
      .map((part) => base64url(JSON.stringify(part)))
      .join('.')
    return `${text}.${base64url(sign('sha256', Buffer.from(text), privateKey))}`
  }
  let nonce
  const authorize = (target) => {
    const { searchParams } = new URL(target)
    nonce = searchParams.get('nonce')
    const query = new URLSearchParams({ code: 'code', state: searchParams.get('state') })
    return `${searchParams.get('redirect_uri')}?${query}`
  }
  const [key, certificate] = [join(dir, 'key.pem'), join(dir, 'certificate.pem')]
  const options =
    'req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=idp -addext subjectAltName=IP:127.0.0.1'
  execFileSync('openssl', [...options.split(' '), '-keyout', key, '-out', certificate], {
    stdio: 'pipe',
  })
  const tls = { key: readFileSync(key), cert: readFileSync(certificate) }
  const server = createServer(tls, (request, response) => {
    const bodies = {
      '/keys': {
        keys: [{ ...publicKey.export({ format: 'jwk' }), kid: 'k', alg: 'RS256', use: 'sig' }],
      },
      '/token': {
        access_token: 'unused',
        token_type: 'Bearer',
        id_token: idToken('browser', { nonce }),
      },
      '/.well-known/openid-configuration': {
        issuer,
        jwks_uri: issuer + '/keys',
        authorization_endpoint: issuer + '/authorize',
        token_endpoint: issuer + '/token',
        id_token_signing_alg_values_supported: ['RS256'],
      },
    }
    response.writeHead(200, { 'Content-Type': 'application/json', Connection: 'close' })
    response.end(JSON.stringify(bodies[request.url]))
  })
  await once(server.listen(0, '127.0.0.1').unref(), 'listening')
  const issuer = `https://127.0.0.1:${server.address().port}`
  return { issuer, certificate, idToken, authorize }
}
