// Records the results of the scripts in this directory in Node.js, for TestMatchesNode.
// A script calls check(name, f) for each result, and fixed(name, f) for each random input.

import { readFileSync, writeFileSync } from 'node:fs'
import { gzipSync } from 'node:zlib'

process.env.TZ = 'UTC'
const read = (name) => readFileSync(new URL(`${name}.js`, import.meta.url), 'utf8')
for (const name of process.argv.slice(2)) {
  const record = { inputs: {}, results: [], cases: +(process.env.CASES ?? 300) }
  await eval(`${read('harness')}\n${read(name)}\ncompare(record, main)`)
  writeFileSync(new URL(`${name}.json.gz`, import.meta.url), gzipSync(JSON.stringify(record)))
}
