// Import of a file into a collection.

import { parse, request, stringify } from './api.js'
import { html, useEffect, useRef, useState, useAction, count, Dialog, Field, Problem, Table } from './ui.js'
import { rows, valueOf } from './csv.js'
import { elements, lines, patiently, textOf } from './files.js'

const together = 500, bytes = 1 << 20 // of one request
const shown = 100 // lines that failed

/** entitiesOf yields [number of the line or element, entity or SyntaxError] for all that a file has: CSV, JSON lines, or an array. */
async function* entitiesOf(file, csv, typed, read) {
  if (csv) {
    let names
    for await (const [line, cells] of rows(textOf(file, read))) {
      if (!names) names = cells.map(name => valueOf(name) ?? '')
      else if (cells.length > names.length) yield [line, new SyntaxError(`${cells.length} cells, and the first line has ${names.length}`)]
      else yield [line, Object.fromEntries(cells.map((cell, i) => [names[i], valueOf(cell, typed)]).filter(([name, value]) => name && value !== undefined))]
    }
    return
  }
  const object = value => value !== null && typeof value === 'object' && !Array.isArray(value) ? value : new SyntaxError('This is no JSON object.')
  const array = (await textOf(file).next()).value?.trimStart()[0] === '['
  let n = 0
  for await (const text of array ? elements(textOf(file, read)) : lines(file, read)) {
    n++
    if (!text.trim()) continue
    let value
    try { value = object(parse(text)) } catch (e) { value = e }
    yield [n, value]
  }
}

export function Import({ at, collection, changed, close }) {
  const [state, setState] = useState()
  const [csv, setCSV] = useState(false)
  const stopped = useRef(false)
  useEffect(() => () => { stopped.current = true }, [])
  const [run, busy, error] = useAction(async form => {
    stopped.current = false
    const file = form.elements.file.files[0]
    let made = 0, failed = 0, part = [], size = 0, read = 0, sending
    const errors = []
    const fail = (line, message) => { if (failed++ < shown) errors.push([line, message]) }
    const send = async part => {
      if (!part.length || stopped.current) return
      try {
        const answer = await patiently(() => request('POST', at, { body: part.map(([, entity]) => entity), quiet: made + failed > 0 }), [429])
        made += answer.entities.length
        for (const e of answer.errors ?? []) fail(part[e.index][0], e.error_description)
      } catch (e) {
        if (![400, 413].includes(e.status)) throw e
        if (part.length === 1) return fail(part[0][0], e.message)
        await send(part.slice(0, part.length / 2)) // one of them spoils all: find it
        await send(part.slice(part.length / 2))
      }
    }
    const flush = async () => { // goes on reading while the server works
      await sending
      setState({ made, failed, read, errors: errors.toSorted((a, b) => a[0] - b[0]) })
      sending = send(part)
      sending.catch(() => {}) // the next flush throws it
      part = []
      size = 0
    }
    try {
      for await (const [line, entity] of entitiesOf(file, csv, form.elements.typed?.checked, bytes => { read = bytes / file.size })) {
        if (stopped.current) break
        if (entity instanceof Error) { fail(line, entity.message); continue }
        const length = stringify(entity).length
        if (part.length === together || size + length > bytes) await flush()
        part.push([line, entity])
        size += length
      }
      await flush()
      await flush()
    } finally {
      changed()
    }
    setState(now => ({ ...now, end: stopped.current ? ', then stopped.' : '.' }))
  })
  return html`<${Dialog} title="Import into ${collection}" close=${close}>
    <form onSubmit=${e => { e.preventDefault(); run(e.target) }}>
      <p>Each line becomes a new entity. What has the name of one that is there is left out, and listed here. The file can be of any size: keep this page open until it is done.</p>
      <${Field} label="A file of CSV, JSON lines, or an array of JSON">
        <input type="file" name="file" required accept=".csv,.tsv,.json,.jsonl,.ndjson" onChange=${e => { setCSV(/\.[ct]sv$/i.test(e.target.value)); setState() }} /><//>
      ${csv && html`<p><label><input type="checkbox" name="typed" checked /> Numbers, true and false are such, and not text</label></p>`}
      <${Problem} error=${error} />
      <p><button class="primary" disabled=${busy}>Import</button> ${busy && html`<button type="button" onClick=${() => { stopped.current = true }}>Stop</button> <progress aria-label="Progress" value=${state?.read ?? 0} />`} <span role="status">${state && `${count(state.made)} imported${state.failed ? `, ${count(state.failed)} left out` : ''}${state.end ?? ' …'}`}</span></p>
    </form>
    ${state?.errors.length > 0 && html`<${Table} rows=${state.errors} columns=${[['Line', ([line]) => count(line)], ['Why it is left out', ([, message]) => message, 'wrap']]} />`}
    ${state?.failed > shown && html`<p class="quiet">These are the first ${shown}.</p>`}
  <//>`
}
