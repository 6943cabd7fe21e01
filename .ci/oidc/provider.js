// Runs oidc-provider on loopback for TestSignInWithIndependentProvider, and prints its issuer URL.
// The variable PROVIDER_CONFIG holds the TLS key, the certificate and the client as JSON. The
// process exits when its standard input is closed.

import { generateKeyPairSync, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:https'
import Provider from 'oidc-provider'

const { key, cert, client } = JSON.parse(process.env.PROVIDER_CONFIG)
const server = createServer({ key, cert }).listen(0, '127.0.0.1')
await once(server, 'listening')
const issuer = `https://127.0.0.1:${server.address().port}`

const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 })
const provider = new Provider(issuer, {
  clients: [client],
  clientAuthMethods: ['client_secret_basic'],
  pkce: { required: () => true },
  jwks: { keys: [privateKey.export({ format: 'jwk' })] },
  cookies: { keys: [randomUUID()] },
  claims: { email: ['email', 'email_verified'], profile: ['name'] },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, name: 'Ann Lee', email: `${sub}@example.test`, email_verified: true }),
  }),
})

// The library enforces the method per server, whereas other providers list several methods and
// enforce one per client. To a client, this metadata makes it look like one of those.
provider.use(async (ctx, next) => {
  await next()
  if (ctx.oidc?.route === 'discovery')
    ctx.body.token_endpoint_auth_methods_supported = ['client_secret_post', 'client_secret_basic']
})
provider.on('grant.error', (_, error) => console.error(error.error, error.error_description))
server.on('request', provider.callback())

process.stdin.on('end', () => process.exit()).resume()
console.log(issuer)
