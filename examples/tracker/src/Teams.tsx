import type { Team } from '@trellisdb/client'
import { useLiveQuery } from '@trellisdb/client/react'
import { Link, useLocation } from 'wouter'
import { Invitation } from './Invitation'
import { SignOut } from './SignIn'
import { app } from './trellis'
import { Field, Form, Logo, Placeholder } from './ui'

/** Lets the user open, join or create a team. */
export function Teams() {
  const teams = useLiveQuery(app.teams.query())
  const [, navigate] = useLocation()
  const open = (team: Team) => navigate(`/teams/${team.uuid}`)

  return (
    <main className="centered panel stack">
      <div className="row spread">
        <Logo />
        <SignOut />
      </div>
      <h1>Your teams</h1>
      <Invitation onJoin={open} />
      <Placeholder
        of={teams}
        empty={`Create a team, or ask for an invitation to ${app.user?.email}.`}
      />
      {teams.data?.map((team) => (
        <Link key={team.uuid} href={`/teams/${team.uuid}`} className="card row spread">
          <b>{team.name}</b> <span className="tag">{team.metadata.role}</span>
        </Link>
      ))}
      <Form save={({ name }) => app.teams.create({ name }).then(open)}>
        <Field label="Team name" name="name" maxLength={100} required />
        <button>Create team</button>
      </Form>
    </main>
  )
}
