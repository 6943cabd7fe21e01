/** Subscribes to a query and records its latest results. `until` waits for a condition. */
export function latest(query) {
  let wake = () => {}
  const state = { texts: undefined, errors: [] }
  state.unsubscribe = query.live(
    (entities) => {
      state.texts = entities.map((entity) => entity.text).join(' ')
      wake()
    },
    (error) => {
      state.errors.push(error)
      wake()
    },
  )
  state.until = async (condition) => {
    while (!condition()) await new Promise((done) => (wake = done))
  }
  return state
}

/** Polls until `condition` returns a truthy value, and returns that value. */
export async function until(condition) {
  for (const deadline = Date.now() + 120_000; Date.now() < deadline;) {
    const value = await condition()
    if (value) return value
    await new Promise((done) => setTimeout(done, 10))
  }
  throw new Error(`timed out waiting for ${condition}`)
}
