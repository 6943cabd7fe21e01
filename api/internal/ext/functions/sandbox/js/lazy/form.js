// FormData and its encodings. Go parses multipart bodies.
const { Blob, File } = require('blob')

function toEntry(args) {
  let [name, value, filename] = args
  if (args.length < 2) throw new TypeError('An entry must have a name and a value')
  if (!(value instanceof Blob)) {
    if (filename !== undefined) throw new TypeError('A value with a file name must be a Blob')
    value = wellFormed(value)
  } else if (filename !== undefined || !(value instanceof File))
    value = new File([value], filename ?? 'blob', value)
  return [wellFormed(name), value]
}

class FormData {
  #entries = []
  constructor(form = undefined) {
    if (form !== undefined) throw new TypeError('FormData takes no argument: call append instead')
  }
  append(...args) {
    this.#entries.push(toEntry(args))
  }
  set(...args) {
    const entry = toEntry(args)
    const index = this.#entries.findIndex(([name]) => name === entry[0])
    this.delete(entry[0])
    this.#entries.splice(index < 0 ? Infinity : index, 0, entry)
  }
  delete(name) {
    name = wellFormed(name)
    this.#entries = this.#entries.filter((entry) => entry[0] !== name)
  }
  getAll(name) {
    name = wellFormed(name)
    return this.#entries.filter((entry) => entry[0] === name).map((entry) => entry[1])
  }
  get(name) {
    return this.getAll(name)[0] ?? null
  }
  has(name) {
    return this.get(name) !== null
  }
  *entries() {
    for (let i = 0; i < this.#entries.length; i++) yield [...this.#entries[i]]
  }
}

const crlf = (text) => text.replace(/\r\n?|\n/g, '\r\n')
const quote = (name) => `"${name.replace(/["\r\n]/g, encodeURIComponent)}"`
const unquote = (name) => name.replace(/%(22|0D|0A)/g, decodeURIComponent)

// Returns a form as a Blob of the type multipart/form-data.
function encodeForm(form) {
  const boundary = randomBytes(16).toHex()
  const parts = [...form].flatMap(([name, value]) => {
    const head = `--${boundary}\r\nContent-Disposition: form-data; name=${quote(crlf(name))}`
    if (typeof value === 'string') return `${head}\r\n\r\n${crlf(value)}\r\n`
    const type = value.type || 'application/octet-stream'
    return [
      `${head}; filename=${quote(value.name)}\r\nContent-Type: ${type}\r\n\r\n`,
      value,
      '\r\n',
    ]
  })
  return new Blob([...parts, `--${boundary}--\r\n`], {
    type: `multipart/form-data; boundary=${boundary}`,
  })
}

function decodeForm(bytes, contentType) {
  const form = new FormData()
  if (/^application\/x-www-form-urlencoded\s*(;|$)/i.test(contentType)) {
    const text = host('$decode', bytes.toBase64())
    for (const pair of new (require('url').URLSearchParams)(`?${text}`)) form.append(...pair)
    return form
  }
  const parts = JSON.parse(host('$multipart', `${contentType}\n${bytes.toBase64()}`, TypeError))
  for (const { name, filename, type, body } of parts)
    form.append(
      unquote(name),
      filename === null
        ? host('$decode', body)
        : new File([Uint8Array.fromBase64(body)], unquote(filename), { type }),
    )
  return form
}

tag(FormData)
require('pairs').makeIterable(FormData)
return { FormData, encodeForm, decodeForm }
