import { useLiveQuery } from '@trellisdb/client/react'
import { useLocation } from 'wouter'
import { useAction, useTeam } from './hooks'
import { app, roles } from './trellis'
import { Alert, Avatar, Form, Placeholder, Select, formatDay } from './ui'

/** The members of the team and their roles. */
export function Members() {
  const { team, members, isAdmin, nameOf } = useTeam()
  const { run, error } = useAction()
  const [, navigate] = useLocation()
  function leave() {
    if (confirm(`Leave ${team.name}?`)) run(app.teams.leave(team).then(() => navigate('~/teams')))
  }
  function remove(user: string) {
    if (confirm(`Remove ${nameOf(user)}?`)) run(app.teams.remove(team, user))
  }

  return (
    <div className="stack narrow">
      <Alert error={error} />
      <div className="panel list">
        {members.map(({ uuid, metadata }) => (
          <div key={uuid} className="row">
            <Avatar user={uuid} />
            <span className="grow">{nameOf(uuid)}</span>
            {uuid === app.user?.uuid ? (
              <button className="link" onClick={leave}>
                Leave
              </button>
            ) : (
              isAdmin && (
                <button className="link" onClick={() => remove(uuid)}>
                  Remove
                </button>
              )
            )}
            <Select
              aria-label={`Role of ${nameOf(uuid)}`}
              options={roles}
              value={metadata.role}
              disabled={!isAdmin}
              onChange={({ target }) => run(app.teams.setRole(team, uuid, target.value))}
            />
          </div>
        ))}
      </div>
      {isAdmin && <Invitations />}
    </div>
  )
}

function Invitations() {
  const { team } = useTeam()
  const open = useLiveQuery(app.teams.invitationsQuery(team))
  const { run, error } = useAction()
  return (
    <section className="panel stack">
      <h2>Invitations</h2>
      <small>
        Viewers read and comment. Members also edit issues. Admins also manage the team.
      </small>
      <Form className="row wrap" save={({ email, role }) => app.teams.invite(team, email, role)}>
        <input
          name="email"
          inputMode="email"
          autoCapitalize="none"
          className="grow"
          aria-label="Email"
          placeholder="colleague@example.org"
          required
        />
        <Select name="role" aria-label="Role" options={roles} defaultValue="member" />
        <button className="primary">Invite</button>
      </Form>
      <Alert error={error} />
      <Placeholder of={open} />
      {open.data?.map((invitation) => (
        <div key={invitation.uuid} className="row wrap">
          <span className="grow">{invitation.email}</span>
          <small>
            {invitation.role}, expires {formatDay(invitation.expires)}
          </small>
          <button className="link" onClick={() => run(app.teams.revoke(team, invitation))}>
            Revoke
          </button>
        </div>
      ))}
    </section>
  )
}
