const EventEmitter = require('node:events')

function hrtime([seconds, nanoseconds] = [0, 0]) {
  const elapsed = performance.now() * 1e6 - seconds * 1e9 - nanoseconds
  return [Math.floor(elapsed / 1e9), elapsed % 1e9]
}
hrtime.bigint = () => BigInt(performance.now()) * 1_000_000n

const output = (fd, level) => ({
  fd,
  isTTY: false,
  write(text, ...rest) {
    console[level](`${text}`.replace(/\n$/, ''))
    if (typeof rest.at(-1) === 'function') queueMicrotask(rest.at(-1))
    return true
  },
})

// Packages compare version to select features. They detect Node.js by versions.node, which is
// missing so that they prefer their implementation for the web.
module.exports = Object.assign(new EventEmitter(), {
  title: 'trellis',
  platform: 'trellis',
  arch: 'wasm32',
  version: 'v22.0.0',
  versions: {},
  release: { name: 'trellis' },
  pid: 1,
  argv: [],
  execArgv: [],
  env: { NODE_ENV: 'production' },
  cwd: () => '/',
  hrtime,
  uptime: () => performance.now() / 1000,
  nextTick: (callback, ...args) => queueMicrotask(() => callback(...args)),
  emitWarning: (warning) => console.warn(warning),
  stdout: output(1, 'log'),
  stderr: output(2, 'error'),
})
