import { any, options, rejectSurplus } from 'trellis:arguments'
import { collection, entityBody, idOf, received } from 'trellis:collection'
import { respond, send, transactionContext } from 'trellis:core'
import { scheduling } from 'trellis:schedule'

const adminOption = options({ admin: any })

const teams = (user) => ({
  async create(properties, settings, ...surplus) {
    adminOption(settings)
    rejectSurplus('create', surplus)
    const { admin = user } = settings ?? {}
    const body = entityBody(properties)
    if (admin === '')
      throw new TypeError('Invalid option "admin": must be a user, or null for none')
    return received(send('createTeam', { body, user: admin === null ? '' : idOf(admin) }))
  },
  async setMember(team, member, role, ...surplus) {
    rejectSurplus('setMember', surplus)
    if (typeof role !== 'string' || !role)
      throw new TypeError('Invalid role: must be a non-empty string')
    send('setMember', { id: idOf(team), user: idOf(member), role })
  },
  async removeMember(team, member, ...surplus) {
    rejectSurplus('removeMember', surplus)
    send('setMember', { id: idOf(team), user: idOf(member) })
  },
})

export const context = (caller) => ({
  __proto__: transactionContext,
  ...caller,
  ...scheduling(),
  collection,
  teams: teams(caller.user),
})

export default (handler) => respond((caller, args) => handler(context(caller), args))
