// compare runs a script and returns its differences from a record. It fills in an empty record.
async function compare({ inputs, results, cases }, script) {
  const differences = []
  let count = 0
  function normalize(_, value) {
    if (value instanceof ArrayBuffer) return btoa(String.fromCharCode(...new Uint8Array(value)))
    if (value?.constructor !== Object) return value
    return Object.fromEntries(
      Object.keys(value)
        .sort()
        .map((key) => [key, value[key]]),
    )
  }
  async function check(name, f) {
    let got
    try {
      got = JSON.stringify(await f(), normalize)
    } catch (error) {
      got = error.name
      name += ` (${error.message})`
    }
    if (count === results.length) results.push(got)
    const want = results[count++]
    if (got !== want) differences.push(`${name}\n   got ${got}\n  want ${want}`)
  }
  async function fixed(name, f) {
    inputs[name] ??= normalize('', await f())
    return Uint8Array.from(atob(inputs[name]), (c) => c.charCodeAt(0))
  }
  const recorded = results.length
  await script({ check, fixed, cases })
  if (count !== recorded) differences.push(`ran ${count} of ${recorded} recorded checks`)
  return differences.join('\n')
}
