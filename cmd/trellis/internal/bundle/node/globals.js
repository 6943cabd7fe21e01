// Defines the globals of Node.js before the bundle runs. The bundler replaces each condition with a
// constant, and omits the modules that are not needed.
globalThis.global = globalThis
if (__uses_process) globalThis.process = require('node:process')
if (__uses_Buffer) globalThis.Buffer = require('node:buffer').Buffer
if (__uses_setImmediate || __uses_clearImmediate) {
  const { setImmediate, clearImmediate } = require('node:timers')
  Object.assign(globalThis, { setImmediate, clearImmediate })
}
