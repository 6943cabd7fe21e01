// Pastes the examples of a guide into the REPL that playground.mjs starts, and checks the results
// that their comments show; see docs/contributing/guides.md. Each input line is a code block, and
// each output line describes the failures of one block. Both are JSON strings.
import { createInterface } from 'node:readline'
import repl from 'node:repl'
import { PassThrough } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { format, inspect } from 'node:util'

const logs = []
const input = new PassThrough()
const output = new PassThrough().resume()
const start = repl.start
let result, onPrompt

repl.start = (options) => {
  console.log = (...values) => void logs.push(format(...values))
  const writer = (value) => ((result = { value }), '')
  const server = start({ ...options, input, output, writer, ignoreUndefined: false })
  server.displayPrompt = () => onPrompt?.()
  setImmediate(async () => {
    for await (const line of createInterface({ input: process.stdin })) {
      const failures = await paste(JSON.parse(line)).catch((error) => error.stack)
      process.stdout.write(JSON.stringify(failures) + '\n')
    }
    process.exit()
  })
  return server
}

/** Enters lines. Returns the value or exception, or undefined if the statement is incomplete. */
async function enter(lines) {
  for (const line of lines) {
    if (/^\s*\.\w/.test(line)) throw new Error(`the REPL treats this line as a command: ${line}`)
    result = undefined
    await new Promise((resolve) => ((onPrompt = resolve), input.write(line + '\n')))
  }
  return result
}

/** Runs a code block, and returns a description of its failures. */
async function paste(code) {
  const lines = code.replace(/\n\s*(?=\/\/ (→|eventually →|throws|logs) )/g, ' ').split('\n')
  let failures = ''
  let statement = []
  for (const line of lines.filter((line) => line.trim())) {
    statement.push(line)
    const [, kind, want] = /\/\/ (→|eventually →|throws|logs) (.*)/.exec(line) ?? []
    let got = await enter([line])
    if (!got && kind) throw new Error(`a result must follow a complete statement: ${line}`)
    if (!got) continue
    const deadline = Date.now() + (/logs|eventually/.test(kind) && !failures ? 30_000 : 0)
    let passed
    while (!(passed = check(got.value, kind, want)) && Date.now() < deadline) {
      await sleep(100)
      if (kind !== 'logs') got = await enter(statement)
    }
    if (!passed) {
      const value = got.value instanceof Error ? describe(got.value) : got.value
      const shown = inspect(kind === 'logs' ? { value, logs } : value, { depth: 6 })
      failures += `${statement.join('\n')}\ngot ${shown}\n`
    }
    statement = []
  }
  if (statement.length) throw new Error(`incomplete statement: ${statement.join('\n')}`)
  return failures
}

const describe = (error) => [error.name, error.code, error.reason, error.message].join(' ')

/** Reports whether the value or exception of a statement agrees with its comment. */
function check(value, kind, want) {
  if (value instanceof Error !== (kind === 'throws')) return false
  if (kind === 'throws') {
    const [, name, text] = /^(\w+):? ?(.*)/.exec(want)
    return value.name === name && matches(describe(value), `…${text}…`)
  }
  if (kind === 'logs') {
    const index = logs.findIndex((line) => matches(line, want))
    return index >= 0 && logs.splice(index, 1).length > 0
  }
  return !kind || matches(value, (0, eval)(`(${want.replace(/…(?= *})/g, "'…': true")}\n)`))
}

/** Compares values deeply. In `want`, "…" represents any text, or further properties. */
function matches(got, want) {
  if (typeof want === 'string' && typeof got === 'string') {
    const pattern = want.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&').replaceAll('…', '.*')
    return new RegExp(`^${pattern}$`, 's').test(got)
  }
  if (!want || !got || typeof want !== 'object' || typeof got !== 'object') return got === want
  const keys = Object.keys(want['…'] ? want : { ...got, ...want })
  return (
    Array.isArray(got) === Array.isArray(want) &&
    keys.every((key) => key === '…' || matches(got[key], want[key]))
  )
}
