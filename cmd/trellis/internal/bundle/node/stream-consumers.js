async function blob(stream) {
  const chunks = []
  for await (const chunk of stream) chunks.push(chunk)
  return new Blob(chunks)
}

const arrayBuffer = async (stream) => (await blob(stream)).arrayBuffer()
const buffer = async (stream) => Buffer.from(await arrayBuffer(stream))
const text = async (stream) => (await blob(stream)).text()
const json = async (stream) => JSON.parse(await text(stream))

module.exports = { blob, arrayBuffer, buffer, text, json }
