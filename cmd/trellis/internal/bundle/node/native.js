// Calls an operation that the server implements in Go. Bytes are encoded in base64.
module.exports = (op, payload) => {
  const native = globalThis[Symbol.for('trellis.native')]
  if (!native) throw new Error('the modules crypto and zlib require Trellis 0.4 on every node')
  return native(op, payload)
}
