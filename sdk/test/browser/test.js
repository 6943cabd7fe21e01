// A minimal browser implementation of node:test. Runs the tests sequentially and posts the results.
const tests = []

export function test(name, ...rest) {
  if (!tests.length) setTimeout(run) // Start after all tests have been registered.
  tests.push([name, rest.at(-1)])
}

async function run() {
  const failed = []
  for (const [name, body] of tests) {
    try {
      await body({})
    } catch (error) {
      failed.push(`${name}: ${error?.stack ?? error}`)
    }
  }
  await report({ tests: tests.length, failed })
}

export const report = (result) => fetch('/result', { method: 'POST', body: JSON.stringify(result) })

addEventListener('error', (event) => report({ tests: 0, failed: [String(event.message)] }))
addEventListener('unhandledrejection', (event) =>
  report({ tests: 0, failed: [String(event.reason?.stack ?? event.reason)] }),
)
