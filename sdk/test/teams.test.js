import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConflictError, InvalidError, NotAllowedError, NotFoundError } from '../client.js'
import { until } from './latest.js'
import { setUpOrganization } from './server.js'

const { org, management, connect } = await setUpOrganization()

/** Returns rules that let every team member read and the given roles write. */
const teamRules = (roles) => ({
  read: 'team = ${groups}',
  create: 'team = ${groups:' + roles + '}',
  update: 'team = ${groups:' + roles + '}',
  delete: 'team = ${groups:admin}',
})

const config = {
  version: 1,
  access: 'owner',
  autoCreateCollections: false,
  teams: { roles: ['admin', 'member', 'viewer'], invitationUrl: 'https://tracker.example/join' },
  collections: {
    users: { public: ['name'] },
    projects: {
      rules: teamRules('admin'),
      references: { team: { collection: 'groups', onDelete: 'cascade' } },
      immutable: ['team'],
      unique: [['team', 'name']],
    },
    issues: {
      rules: teamRules('admin,member'),
      references: {
        team: { collection: 'groups', onDelete: 'cascade' },
        project: { collection: 'projects', onDelete: 'cascade', match: ['team'] },
        assignee: { collection: 'users', onDelete: 'clear', memberOf: 'team' },
      },
      immutable: ['team', 'project'],
      defaults: { status: 'open' },
      sequences: { number: { per: 'project' } },
    },
  },
}

/** Returns a validator for `assert.rejects` that checks the error's class and code. */
const isError = (errorClass, code) => (error) => error instanceof errorClass && error.code === code

/** Returns a client that is signed in as a new user. */
async function signUp(username, name, application = 'tracker') {
  const app = connect(application)
  await app.signUp({ username, name, email: username + '@example.org', password: 'pw4test-2468' })
  return app
}

test(
  'runs an issue tracker with teams, references and sequences',
  { timeout: 60_000 },
  async () => {
    const admin = await management.createApplication(org, { name: 'tracker', access: 'owner' })

    // A dry run reports the changes without applying them.
    const { etag } = await management.getConfig(org, 'tracker')
    const plan = await management.applyConfig(org, 'tracker', config, { dryRun: true })
    assert.ok(plan.changes.length > 0)
    assert.equal((await management.getConfig(org, 'tracker')).etag, etag)
    const applied = await management.applyConfig(org, 'tracker', config, { ifMatch: etag })
    assert.deepEqual(applied.changes, plan.changes)
    assert.deepEqual((await management.applyConfig(org, 'tracker', config)).changes, [])
    const current = await management.getConfig(org, 'tracker')
    assert.notEqual(current.etag, etag)
    assert.deepEqual(current.config.collections.issues.sequences, { number: { per: 'project' } })

    const ann = await signUp('ann', 'Ann')
    const bob = await signUp('bob', 'Bob')
    await admin.request('PUT', '/users/' + bob.user.uuid, { proven: true })

    const team = await ann.teams.create({ name: 'Acme' })
    assert.deepEqual([team.name, team.metadata.role], ['Acme', 'admin'])
    assert.equal(await bob.teams.get(team), undefined)

    const sent = await ann.teams.invite(team, 'bob@example.org')
    const [invitation, ...others] = await bob.invitations.all()
    assert.deepEqual(others, [])
    assert.deepEqual(
      [invitation.uuid, invitation.team, invitation.teamName, invitation.role],
      [sent.uuid, team.uuid, 'Acme', 'member'],
    )
    await assert.rejects(bob.invitations.accept('https://tracker.example/join'), TypeError)
    assert.equal((await bob.invitations.accept(invitation)).uuid, team.uuid)
    assert.deepEqual(await ann.teams.invitations(team), [])

    const members = await bob.teams.members(team.uuid)
    assert.deepEqual(
      members.map(({ name, email, metadata }) => [name, email, metadata.role]).sort(),
      [
        ['Ann', undefined, 'admin'],
        ['Bob', undefined, 'member'],
      ],
    )
    const member = members.find(({ uuid }) => uuid === bob.user.uuid)

    const project = await ann.collection('projects').create({ team: team.uuid, name: 'Website' })
    const issue = { team: team.uuid, project: project.uuid, title: 'Login fails' }
    const issues = bob.collection('issues')
    const first = await issues.create({ ...issue, assignee: member.uuid })
    assert.deepEqual([first.number, first.status], [1, 'open'])
    await assert.rejects(
      issues.create({ ...issue, project: team.uuid }),
      isError(InvalidError, 'invalid_reference'),
    )
    assert.equal((await issues.create(issue)).number, 2)

    assert.equal((await ann.teams.setRole(team, member, 'viewer')).metadata.role, 'viewer')
    assert.deepEqual(
      (await bob.teams.all()).map(({ uuid, metadata }) => [uuid, metadata.role]),
      [[team.uuid, 'viewer']],
    )
    await assert.rejects(issues.create(issue), NotAllowedError)
    await assert.rejects(ann.teams.leave(team), isError(ConflictError, 'last_admin'))

    // A collection cannot be dropped while another collection references it.
    await assert.rejects(management.dropCollection(org, 'tracker', 'projects'), ConflictError)
    await management.dropCollection(org, 'tracker', 'issues')
    // Users lose access at once. The collection is empty for them until the drop has finished.
    assert.deepEqual(await issues.all().catch((e) => (e instanceof NotFoundError ? [] : e)), [])
  },
)

test('live team lists follow changes, and contain only what the user may read', async (t) => {
  const admin = await management.createApplication(org, { name: 'live', access: 'owner' })
  const configure = (more) =>
    management.applyConfig(
      org,
      'live',
      { version: 1, access: 'owner', ...more },
      { allowDestructive: true, allowWidening: true },
    )
  await configure({ teams: {}, collections: { groups: { hidden: ['billing'] } } })
  const [ann, bob] = [await signUp('ann', 'Ann', 'live'), await signUp('bob', 'Bob', 'live')]
  const team = await ann.teams.create({ name: 'Acme' })
  const label = ({ email, billing, name = '?', metadata }) =>
    email ?? billing ?? `${name}:${metadata.role}`

  /** Subscribes to the three lists, and returns a function that waits for their contents. */
  function watch({ teams }) {
    const lists = []
    const queries = [teams.query(), teams.membersQuery(team), teams.invitationsQuery(team)]
    queries.forEach((query, i) =>
      t.after(
        query.live(
          (rows) => (lists[i] = rows.map(label).sort().join(' ')),
          (error) => (lists[i] = error.status),
        ),
      ),
    )
    return (...want) =>
      until(() => want.every((text, i) => lists[i] === text)).catch(() =>
        assert.deepEqual(lists, want),
      )
  }
  const [annSees, bobSees] = [ann, bob].map(watch)
  await watch(connect('live'))(401, 401, 401)
  await annSees('Acme:admin', 'Ann:admin', '')
  await bobSees('', '', '')
  const invitation = await ann.teams.invite(team, 'cy@example.org')
  await annSees('Acme:admin', 'Ann:admin', 'cy@example.org')
  await admin.teams.setRole(team, bob.user, 'admin')
  await bobSees('Acme:admin', 'Ann:admin Bob:admin', 'cy@example.org')
  await ann.teams.setRole(team, bob.user, 'member')
  await bobSees('Acme:member', 'Ann:admin Bob:member', '')
  await admin.teams.update(team, { name: 'Beta', billing: 'secret' })
  await bobSees('Beta:member')
  await ann.users.update('me', { name: 'Anna' })
  await bobSees('Beta:member', 'Anna:admin Bob:member')
  await ann.teams.remove(team, bob.user)
  await bobSees('', '', '')
  await annSees('Beta:admin', 'Anna:admin', 'cy@example.org')
  await ann.teams.revoke(team, invitation)
  await annSees('Beta:admin', 'Anna:admin', '')
  await management.configure(org, 'live', 'users', { public: ['bio'] })
  await annSees('Beta:admin', '?:admin')
  await ann.teams.delete(team)
  await annSees('', '', '')
  await configure({})
  await annSees(404, 404, 404)
})
