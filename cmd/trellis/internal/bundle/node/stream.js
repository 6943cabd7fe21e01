// Adds the conversions of readable web streams, which the package readable-stream omits.
const stream = require('./generated/stream.js')

stream.Readable.fromWeb = (source, options) =>
  stream.Readable.from(source, { objectMode: false, ...options })
stream.Readable.toWeb = (source) => ReadableStream.from(source)

module.exports = stream
