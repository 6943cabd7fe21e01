// Checks that the server and zod agree on the schemas that zod generates.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { z } from 'zod'
import { start } from './server.js'

const tree = z.object({
  label: z.string(),
  get children() {
    return z.array(tree)
  },
})
const filter = z.lazy(() =>
  z.discriminatedUnion('op', [
    z.object({ op: z.literal('and'), args: z.array(filter) }),
    z.object({ op: z.literal('not'), arg: filter }),
    z.object({ op: z.literal('eq'), value: z.json() }),
  ]),
)
const uuid = '9b2f6c1e-3d4a-4f5b-8c7d-0e1f2a3b4c5d'

/** Each type has a valid value, followed by other values. */
const types = {
  hostname: [z.hostname(), 'a-b.example.com.', '-a.com', 'a.'.repeat(130)],
  ipv4: [z.ipv4(), '192.0.2.1', '256.0.0.1'],
  ipv6: [z.ipv6(), '2001:db8::1', '::', '1::2::3'],
  cidrv4: [z.cidrv4(), '10.0.0.0/8', '10.0.0.0/33'],
  cidrv6: [z.cidrv6(), '2001:db8::/32', '::/129'],
  mac: [z.mac(), '00:1a:2b:3c:4d:5e', '00:1a'],
  emoji: [z.emoji(), '👩🏽‍💻', '🇳🇴', '1️⃣', '1', 'a😀'],
  duration: [z.iso.duration(), 'P1Y2M3DT4H', 'P2W', 'PT1.5S', 'P1Y2D', 'PT1H5S', 'P', 'P1W2D'],
  date: [z.iso.date(), '2028-02-29', '2027-02-29'],
  time: [z.iso.time(), '09:30', '09:30:01.5', '24:00'],
  datetime: [z.iso.datetime({ offset: true }), '2030-01-02T03:04:05+01:00', '2030-01-02T03:04Z'],
  local: [z.iso.datetime({ local: true }), '2030-01-02T03:04:05', '2030-01-02'],
  email: [z.email(), "o'hara+x@example.org", 'a..b@example.org'],
  url: [z.url(), 'https://example.com/a?b#c', 'example'],
  uuidv4: [z.uuidv4(), uuid, uuid.replace('-4', '-7')],
  guid: [z.guid(), uuid, 'x'],
  nanoid: [z.nanoid(), 'a'.repeat(21), 'a'],
  cuid: [z.cuid(), 'cabcdefgh1', 'a'],
  cuid2: [z.cuid2(), 'abc1', 'A'],
  ulid: [z.ulid(), '0'.repeat(26), 'U'.repeat(26)],
  xid: [z.xid(), 'v'.repeat(20), 'w'.repeat(20)],
  ksuid: [z.ksuid(), 'a'.repeat(27), 'a'],
  base64: [z.base64(), 'YQ==', 'YQ='],
  base64url: [z.base64url(), '_-8', '+'],
  hex: [z.hex(), 'c0ffee', 'g'],
  hash: [z.hash('sha512'), 'a'.repeat(128), 'a'],
  e164: [z.e164(), '+4722334455', '22334455'],
  affixes: [z.string().startsWith('a.').endsWith('$').includes('-').lowercase(), 'a.-$', 'ab-$'],
  password: [z.string().regex(/^(?=.*\d)(?!.*(.)\1\1)\S{8,4096}$/), 'abcdefg1', 'aaadefg1'],
  template: [z.templateLiteral([z.number(), z.enum(['px', 'em'])]), '1.5px', 'px'],
  number: [z.int32().positive().multipleOf(5), 10, 0, 7],
  tuple: [z.tuple([z.string(), z.null()], z.boolean()), ['a', null, true], ['a', 1]],
  record: [z.record(z.hostname(), z.float64()), { a: 1 }, { '-': 1 }],
  json: [z.json(), { a: [1, null, { b: [['c']] }] }],
  tree: [
    tree,
    { label: 'a', children: [{ label: 'b', children: [] }] },
    { label: 'a', children: [{}] },
  ],
  filter: [
    filter,
    { op: 'and', args: [{ op: 'not', arg: { op: 'eq', value: [1] } }] },
    { op: 'not', arg: { op: 'or' } },
  ],
}

test('one schema can use all string formats and recursive types of zod', async () => {
  const url = await start()
  const headers = {}
  const send = async (method, path, body) =>
    (await fetch(url + path, { method, headers, body: JSON.stringify(body) })).json()
  const owner = { username: 'dana', password: 's3same-s3same', email: 'dana@example.org' }
  await send('POST', '/management/orgs', { ...owner, organization: 'acme', name: 'Dana' })
  const signIn = await send('POST', '/management/token', { ...owner, grant_type: 'password' })
  headers.Authorization = 'Bearer ' + signIn.access_token

  const shape = Object.fromEntries(Object.entries(types).map(([name, [type]]) => [name, type]))
  const disagreements = []
  for (const target of ['draft-2020-12', 'draft-7']) {
    const schema = z.toJSONSchema(z.object(shape).partial(), { target })
    assert.ifError(
      (await send('PUT', '/acme/sandbox/items/_settings', { schema })).error_description,
    )
    for (const [name, [type, ...values]] of Object.entries(types)) {
      type.parse(values[0])
      for (const value of values) {
        const error = (await send('POST', '/acme/sandbox/items', { [name]: value }))
          .error_description
        if (!error !== type.safeParse(value).success) disagreements.push([name, value, error])
      }
    }
  }
  assert.deepEqual(disagreements, [])
})
