// Calls an operation that the server implements in Go. Bytes are encoded in base64.
module.exports = (op, payload) => globalThis[Symbol.for('trellis.native')](op, payload)
