import { before, ql, query, Rejection } from 'trellis'

// A function can run 100 queries, and each room needs a count and its subquery.
const maxRooms = 40

/** Returns the caller's rooms, each with its number of unread messages. */
export const inbox = query({ allow: 'users' }, async (ctx) => {
  if (!ctx.user) throw new Rejection('user_required')
  // Rules do not restrict functions, so these queries select what the caller may see.
  const me = ctx.user.uuid
  const blocked = ql`select blocked from blocks where blocker = ${me}`
  const memberships = ctx.collection('memberships').find`member = ${me} order by created`
  const rooms = []
  for (const { uuid, lastRead, metadata } of await memberships.expand('room').take(maxRooms)) {
    const room = metadata?.expand?.room
    if (!room) continue // The room is being deleted.
    const unread = await ctx.collection('messages').find`room = ${room} and number > ${lastRead}
      and not author = ${me} and author not in ${blocked}`.count()
    rooms.push({ ...room, membership: uuid, lastRead, unread })
  }
  return rooms
})

/** Returns the UUID for an exact username. Users have no permission to list each other. */
export const findUser = query(
  { allow: 'users', args: { type: 'string', minLength: 1, maxLength: 100 } },
  async (ctx, username: string) => {
    const user = await ctx.collection('users').find`username = ${username}`.first()
    if (!user) throw new Rejection('unknown_user', `There is no user named ${username}.`)
    return user.uuid
  },
)

/** Keeps a device that was offline from marking messages as unread again. */
export const keepLastRead = before('memberships', ({ entity, former }) => {
  if (entity && former && entity.lastRead < former.lastRead) return former
})
