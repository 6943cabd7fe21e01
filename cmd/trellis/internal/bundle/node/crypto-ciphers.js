// AES for the module crypto. The server keeps no state between calls, so each update converts all
// input so far and returns the new part of the output.
const { Buffer } = require('node:buffer')
const { Transform } = require('node:stream')
const { StringDecoder } = require('node:string_decoder')
const { call, secretOf, supported, toBuffer } = require('./crypto-keys.js')

const blockBytes = 16
const ciphers = ['cbc', 'ctr', 'gcm'].flatMap((mode) =>
  [128, 192, 256].map((bits) => `aes-${bits}-${mode}`),
)

// Passes the result or the error of compute to callback, synchronously as in Node.js.
function report(compute, callback) {
  let output
  try {
    output = compute()
  } catch (error) {
    return callback(error)
  }
  callback(null, output)
}

class Cipher extends Transform {
  #encrypts
  #mode
  #request
  #input = Buffer.alloc(0)
  #additionalData = Buffer.alloc(0)
  #returned = 0 // bytes of output
  #pads = true
  #finished = false
  #tag
  #tagBytes
  #decoder
  constructor(encrypts, algorithm, key, iv, options) {
    super()
    const name = algorithm.toLowerCase().replace(/^aes(\d+)$/, 'aes-$1-cbc')
    const cipher = ciphers.find((known) => known === name)
    const [, bits, mode] = supported(cipher, `the cipher ${algorithm}`).split('-')
    key = secretOf(key, options?.encoding)
    iv = toBuffer(iv)
    if (key.length !== bits / 8) throw new RangeError(`the key must be ${bits / 8} bytes`)
    if (mode !== 'gcm' && iv.length !== blockBytes) throw new TypeError('the iv must be 16 bytes')
    this.#encrypts = encrypts
    this.#mode = mode
    this.#tagBytes = options?.authTagLength
    this.#request = {
      name: `AES-${mode.toUpperCase()}`,
      key: key.toBase64(),
      [mode === 'ctr' ? 'counter' : 'iv']: iv.toBase64(),
      length: 128,
      tagLength: 8 * (this.#tagBytes ?? blockBytes),
    }
  }
  setAAD(data, options) {
    this.#additionalData = Buffer.concat([this.#additionalData, toBuffer(data, options?.encoding)])
    return this
  }
  setAutoPadding(pads = true) {
    this.#pads = pads
    return this
  }
  setAuthTag(tag, encoding) {
    tag = Buffer.from(toBuffer(tag, encoding))
    if (tag.length !== (this.#tagBytes ?? tag.length))
      throw new TypeError(`the authentication tag must be ${this.#tagBytes} bytes`)
    this.#tag = tag
    return this
  }
  getAuthTag() {
    if (!this.#tag) throw new Error('the authentication tag is available only after final')
    return this.#tag
  }
  update(data, inputEncoding, outputEncoding) {
    this.#checkOpen()
    this.#input = Buffer.concat([this.#input, toBuffer(data, inputEncoding)])
    return this.#emit(this.#partialOutput(), outputEncoding)
  }
  final(encoding) {
    this.#checkOpen()
    this.#finished = true
    return this.#emit(this.#finalOutput(), encoding)
  }
  _transform(chunk, encoding, callback) {
    report(() => this.update(chunk), callback)
  }
  _flush(callback) {
    report(() => this.final(), callback)
  }
  #checkOpen() {
    if (this.#finished) throw new Error('final has already been called')
  }
  #call(op, data, parameters) {
    return call(op, { ...this.#request, ...parameters }, data)
  }
  #partialOutput() {
    const { length } = this.#input
    // In the counter modes, encryption and decryption are the same operation.
    if (this.#mode !== 'cbc') return this.#call('encrypt', this.#input).subarray(0, length)
    const withheld = !this.#encrypts && this.#pads && length ? 1 : 0 // The last block has padding.
    const blocks = this.#input.subarray(0, length - withheld - ((length - withheld) % blockBytes))
    if (!blocks.length) return blocks
    if (this.#encrypts) return this.#call('encrypt', blocks).subarray(0, blocks.length)
    // The server always removes padding, so append a block that contains only padding.
    const iv = blocks.subarray(-blockBytes).toBase64()
    return this.#call('decrypt', Buffer.concat([blocks, this.#call('encrypt', undefined, { iv })]))
  }
  #finalOutput() {
    const input = this.#input
    if (this.#mode === 'cbc' && !this.#pads) {
      if (input.length % blockBytes) throw new Error('the data must be a multiple of 16 bytes')
      return this.#partialOutput()
    }
    if (this.#mode !== 'gcm') return this.#call(this.#encrypts ? 'encrypt' : 'decrypt', input)
    const additionalData = this.#additionalData.toBase64()
    if (this.#encrypts) {
      const sealed = this.#call('encrypt', input, { additionalData })
      this.#tag = Buffer.from(sealed.subarray(input.length))
      return sealed.subarray(0, input.length)
    }
    if (!this.#tag) throw new Error('setAuthTag must be called before final')
    const tagLength = 8 * this.#tag.length
    return this.#call('decrypt', Buffer.concat([input, this.#tag]), { additionalData, tagLength })
  }
  #emit(output, encoding) {
    const bytes = output.subarray(this.#returned)
    this.#returned = output.length
    if (!encoding || encoding === 'buffer') return bytes
    this.#decoder ??= new StringDecoder(encoding === 'base64url' ? 'base64' : encoding)
    const text = this.#finished ? this.#decoder.end(bytes) : this.#decoder.write(bytes)
    return encoding === 'base64url' ? toBuffer(text, 'base64').toString(encoding) : text
  }
}

module.exports = {
  createCipheriv: (...args) => new Cipher(true, ...args),
  createDecipheriv: (...args) => new Cipher(false, ...args),
  getCiphers: () => [...ciphers],
}
