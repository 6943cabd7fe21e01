// Bytes and randomness.

function bytesOf(data) {
  if (ArrayBuffer.isView(data)) return new Uint8Array(data.buffer, data.byteOffset, data.byteLength)
  if (data instanceof ArrayBuffer) return new Uint8Array(data)
  throw new TypeError('data must be an ArrayBuffer, a typed array or a DataView')
}

// inSnapshot is true until a run starts. Random values must not enter a snapshot; see deferred.go.
let inSnapshot = true

function randomBytes(count) {
  if (inSnapshot) host('$defer', `${new Error().stack}`)
  return Uint8Array.fromBase64(host('$random', `${count}`))
}

// randomState holds unused random words from the host.
let randomState
function random() {
  if (!randomState?.left)
    randomState = { words: new Uint32Array(randomBytes(1024).buffer), left: 256 }
  const { words } = randomState
  return ((words[--randomState.left] >>> 5) * 2 ** 26 + (words[--randomState.left] >>> 6)) / 2 ** 53
}

const crypto = {
  getRandomValues(array) {
    if (!ArrayBuffer.isView(array) || !/Int|Uint/.test(array[Symbol.toStringTag]))
      throw new DOMException('the array must have an integer type', 'TypeMismatchError')
    if (array.byteLength > 65536)
      throw new DOMException('the array must be at most 65536 bytes', 'QuotaExceededError')
    bytesOf(array).set(randomBytes(array.byteLength))
    return array
  },
  randomUUID() {
    const bytes = randomBytes(16)
    bytes[6] = (bytes[6] & 0x0f) | 0x40
    bytes[8] = (bytes[8] & 0x3f) | 0x80
    return bytes.toHex().replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')
  },
  get subtle() {
    return require('subtle').subtle
  },
}
