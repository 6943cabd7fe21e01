// Replacements for the globals of other runtimes.

const replacements = {
  process: 'read settings from ctx.secrets',
  Buffer: 'use Uint8Array with toBase64 or toHex, or import Buffer from the npm package "buffer"',
  'global window': 'use globalThis',
  'setImmediate clearImmediate': 'use setTimeout or queueMicrotask',
  'require module exports __dirname __filename': 'use import statements',
  'XMLHttpRequest WebSocket EventSource': 'use fetch in an action',
  'localStorage sessionStorage indexedDB caches': 'store data in a collection',
  FileReader: 'use the methods of Blob',
  DOMParser: 'use a parser from npm, or aws4fetch instead of the AWS SDK',
  'WebAssembly document': 'use a library in plain JavaScript',
  'Worker BroadcastChannel': 'use ctx.schedule',
  addEventListener: 'export an endpoint to handle requests',
}

function hint(message) {
  const name = /^(\w+) is not defined$/.exec(message)?.[1]
  const key = Object.keys(replacements).find((names) => names.split(' ').includes(name))
  if (!key) return ''
  return `. Functions run neither in Node.js nor in a browser: ${replacements[key]}. If a package needs it, choose one that supports edge runtimes`
}

return { hint }
