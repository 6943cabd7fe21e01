// The functions that the clients of package history call.
import { after, before, mutation, query, Rejection } from 'trellis'

// Registers; see functions.go.

export const read = query((ctx, { collection, name }) => ctx.collection(collection).get(name))

export const write = mutation(async (ctx, { collection, name, kind, entity }) => {
  const registers = ctx.collection(collection)
  if (kind === 'update') return registers.upsert(name, entity)
  const former = await registers.get(name)
  if (kind === 'create') {
    if (former) throw new Rejection('exists', 'The name is in use')
    return registers.create(entity)
  }
  if (!former) throw new Rejection('missing', 'The entity does not exist')
  await registers.delete(former)
  return former
})

// Transfers; see transfers.go.

export const readAll = query((ctx, { collection, names }) =>
  Promise.all(names.map((name) => ctx.collection(collection).get(name))),
)

export const transfer = mutation(async (ctx, { collection, from, to, amount, by }) => {
  const accounts = ctx.collection(collection)
  const source = await accounts.get(from)
  if (source.balance < amount) throw new Rejection('insufficient', 'The balance is too low')
  const target = await accounts.get(to)
  await accounts.update(source, { balance: source.balance - amount, by })
  await accounts.update(target, { balance: target.balance + amount, by })
})

// Constraints that span entities; see constraints.go. Both mutations return what they read.

export const claim = mutation(async (ctx, { collection, name, owner, limit }) => {
  const slots = ctx.collection(collection)
  const owned = await slots.find`owner = ${owner}`.all()
  if (owned.length < limit) await slots.upsert(name, { owner })
  return owned
})

export const leave = mutation(async (ctx, { collection, name, names }) => {
  const doctors = ctx.collection(collection)
  const all = await Promise.all(names.map((name) => doctors.get(name)))
  if (!all.some((doctor) => doctor.away)) await doctors.update(name, { away: true })
  return all
})

// Effects that must happen exactly once; see effects.go.

export const increment = mutation(async (ctx, { collection, name }) => {
  const counters = ctx.collection(collection)
  const count = ((await counters.get(name))?.count ?? 0) + 1
  await counters.upsert(name, { count })
  return count
})

export const addOne = mutation((ctx, { collection, name }) =>
  ctx.collection(collection).add(name, { count: 1, ran: Date.now() }),
)

export const addLater = mutation((ctx, { delay, ...counter }) =>
  ctx.schedule(addOne, counter, delay ? { at: Date.now() + delay } : {}),
)

export const signal = mutation(async (ctx, { name, properties }) => {
  await ctx.collection('signals').upsert(name, properties)
})

export const markSignal = before('signals', ({ entity }) => ({ ...entity, mark: entity.counter }))

export const countSignal = after('signals', (ctx, { entity }) =>
  ctx
    .collection(entity.counters)
    .add(entity.counter, { count: 1, unmarked: entity.mark === entity.counter ? 0 : 1 }),
)
