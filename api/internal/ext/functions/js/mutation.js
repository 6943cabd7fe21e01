import { Collection, entityBody, idOf, received } from 'trellis:collection'
import { respond, send, transactionContext } from 'trellis:core'
import { scheduling } from 'trellis:schedule'

const teams = (user) => ({
  async create(properties, { admin = user, ...unknown } = {}) {
    for (const name in unknown) throw new TypeError(`Unknown option "${name}": must be admin`)
    return received(
      send('createTeam', { body: entityBody(properties), user: admin ? idOf(admin) : '' }),
    )
  },
  async setMember(team, member, role) {
    if (typeof role !== 'string' || !role)
      throw new TypeError('Invalid role: must be a non-empty string')
    send('setMember', { id: idOf(team), user: idOf(member), role })
  },
  async removeMember(team, member) {
    send('setMember', { id: idOf(team), user: idOf(member) })
  },
})

export const context = (caller) => ({
  __proto__: transactionContext,
  ...caller,
  ...scheduling(),
  collection: (name) => new Collection(name),
  teams: teams(caller.user),
})

export default (handler) => respond((caller, args) => handler(context(caller), args))
