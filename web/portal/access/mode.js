// Changes the access mode of an application.

import { ApiError, request } from '../api.js'

/**
 * Switches an application to the access mode owner. If its users or groups have their own
 * permissions or roles, the administrator decides whether to revoke or keep them.
 * @param {string} management the application's path in the management API
 * @returns {Promise<void>}
 */
export async function restrictAccess(management) {
  const path = management + '/access'
  try {
    await request('PUT', path, { body: { access: 'owner' } })
  } catch (error) {
    if (!(error instanceof ApiError) || error.code !== 'confirmation_required') throw error
    const grants = chooseGrants((await request('GET', path)).data.grants)
    if (grants) await request('PUT', path, { body: { access: 'owner', grants } })
  }
}

const maxListedGrants = 10
const keptConnections =
  'Users keep their groups, devices and followed users, to which they may have connected themselves.'

/**
 * Asks what to do with the grants, and returns undefined if the administrator cancels the switch.
 * @param {{name: string, permission?: string, role?: string}[]} grants
 * @returns {'revoke' | 'keep' | undefined}
 */
function chooseGrants(grants) {
  if (grants.length === 0) {
    return confirm(keptConnections + ' Restrict all other access?') ? 'revoke' : undefined
  }
  const lines = grants
    .slice(0, maxListedGrants)
    .map((grant) => `${grant.name}: ${grant.permission ?? 'role ' + grant.role}`)
  if (grants.length > maxListedGrants) lines.push('and others')
  const found = `Users may have granted themselves this access:\n\n${lines.join('\n')}\n\n${keptConnections}\n\n`
  if (confirm(found + 'Revoke the listed access?')) return 'revoke'
  if (confirm(found + 'Keep it, and restrict all other users?')) return 'keep'
  return undefined
}
